#!/bin/sh
# Turns a Debian root into the image: creates the user, and installs the program and the entries of files.list.
#
# Usage: ROCKETMQ_HOME=DIRECTORY install.sh PROGRAM
set -eu

install -m 755 "${1:?the path of the mqcontainer program is required}" /usr/local/bin/mqcontainer
groupadd --gid 3000 rocketmq
useradd --uid 3000 --gid 3000 --home-dir /home/rocketmq --no-create-home --shell /bin/bash rocketmq

cd "$(dirname "$0")/../.."
sed -e '/^#/d' -e '/^$/d' -e "s|\$ROCKETMQ_HOME|${ROCKETMQ_HOME:?}|" deploy/docker/files.list |
  while read -r mode owner source destination; do
    if [ "$source" = - ]; then
      install -m "$mode" -o "$owner" -g "$owner" -d "$destination"
    else
      # shellcheck disable=SC2086 # The source may be a pattern.
      install -m "$mode" -o "$owner" -g "$owner" $source "$destination"
    fi
  done
