//! The resources that `helm template` renders for the release `mq`.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::CHART;
use crate::deploy::{items, repository_path, run, text};
use crate::support::shell::Exited;

/// The network that a rendered release trusts. Without one or a Secret, the check would refuse the release.
const POD_NETWORK: &str = "10.244.0.0/16";

pub struct Release(pub Vec<Value>);

impl Release {
    /// `values` has the format of `--set`.
    #[track_caller]
    pub fn render(values: &str) -> Release {
        Release::on_kubernetes("1.34.0", values)
    }

    #[track_caller]
    pub fn on_kubernetes(version: &str, values: &str) -> Release {
        let trusted = format!("security.trustedNetworks={POD_NETWORK}");
        let arguments = ["template", "mq", "--kube-version", version, "--set", &trusted, "--set", values];
        Release::parse(&run(Command::new("helm").args(arguments).arg(repository_path(CHART))))
    }

    #[track_caller]
    pub fn with_values(values: &Value) -> Release {
        let mut values = values.clone();
        values["security"]["trustedNetworks"] = json!([POD_NETWORK]);
        Release::of_chart(&repository_path(CHART), &values)
    }

    #[track_caller]
    pub fn of_chart(chart: &Path, values: &Value) -> Release {
        let mut helm = Command::new("helm");
        helm.args(["template", "mq", "--values", "-"]).arg(chart);
        Release::parse(&Exited::run(&mut helm, values.to_string().as_bytes()).ok())
    }

    fn parse(manifest: &str) -> Release {
        Release(manifest.split("\n---\n").map(|document| serde_yaml_ng::from_str(document).unwrap()).collect())
    }

    pub fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |resource| resource["kind"] == kind)
    }

    #[track_caller]
    pub fn named<'a>(&'a self, kind: &'a str, name: &str) -> &'a Value {
        self.all(kind).find(|resource| resource["metadata"]["name"] == name).expect(name)
    }

    /// Returns the Job `check` or `apply`.
    #[track_caller]
    pub fn job(&self, component: &str) -> &Value {
        self.all("Job").find(|job| job["metadata"]["labels"]["app.kubernetes.io/component"] == component).unwrap()
    }

    /// Returns the template of the servers' pods.
    #[track_caller]
    pub fn server_pod(&self) -> &Value {
        &self.all("StatefulSet").next().unwrap()["spec"]["template"]
    }

    /// Returns the files of the servers' ConfigMap.
    #[track_caller]
    pub fn server_files(&self) -> &Value {
        let volume = entry(&self.server_pod()["spec"]["volumes"], "config");
        &self.named("ConfigMap", text(&volume["configMap"]["name"]))["data"]
    }

    pub fn config_of_second_pod(&self) -> toml::Table {
        text(&self.server_files()["mq-mqcontainer-1.toml"]).parse().unwrap()
    }
}

/// Returns the element of a list of volumes, mounts or containers that has this name.
#[track_caller]
pub fn entry<'a>(list: &'a Value, name: &str) -> &'a Value {
    items(list).iter().find(|entry| entry["name"] == name).expect(name)
}

/// Returns whether `resource` has all the labels of `selector`.
pub fn selects(selector: &Value, resource: &Value) -> bool {
    selector.as_object().unwrap().iter().all(|(name, value)| resource["metadata"]["labels"][name] == *value)
}
