//! A stand-in for Kubernetes that runs the pods of a rendered Helm release, with their volumes, names and probes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::container::{Container, ContainerSpec, Mount};
use super::image::Image;
use super::network::{GATEWAY, PortForwarder};
use super::sandbox::Sandbox;
use super::{items, repository_path, run, text};
use crate::grpc::deployment::eventually;

pub const CHART: &str = "deploy/helm/mqcontainer";
const NAMESPACE: &str = "messaging";

/// The resources that `helm template` renders for the release `mq`.
pub struct Release(Vec<Value>);

impl Release {
    /// `values` has the format of `--set`.
    pub fn render(values: &str) -> Release {
        let mut helm = Command::new("helm");
        helm.args(["template", "mq", "--namespace", NAMESPACE, "--set", values]).arg(repository_path(CHART));
        let manifest = run(&mut helm);
        let documents = manifest.split("\n---\n").map(|document| serde_saphyr::from_str(document).unwrap());
        Release(documents.collect())
    }

    pub fn all<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |resource| resource["kind"] == kind)
    }

    #[track_caller]
    pub fn named<'a>(&'a self, kind: &'a str, name: &str) -> &'a Value {
        self.all(kind).find(|resource| resource["metadata"]["name"] == name).expect(name)
    }

    pub fn stateful_set(&self) -> &Value {
        self.all("StatefulSet").next().unwrap()
    }

    pub fn pod_template(&self) -> &Value {
        &self.stateful_set()["spec"]["template"]
    }

    fn container(&self) -> &Value {
        &self.pod_template()["spec"]["containers"][0]
    }

    fn container_port(&self, name: &Value) -> &Value {
        &items(&self.container()["ports"]).iter().find(|port| port["name"] == *name).unwrap()["containerPort"]
    }
}

/// Returns whether `resource` has all the labels of `selector`.
pub fn selects(selector: &Value, resource: &Value) -> bool {
    selector.as_object().unwrap().iter().all(|(name, value)| resource["metadata"]["labels"][name] == *value)
}

/// An installed release.
pub struct Cluster<'a> {
    sandbox: &'a Sandbox,
    image: Image,
    release: Release,
    /// The files of the Secret that the user has created, if the release needs one.
    secret_dir: PathBuf,
    /// The persistent volume of each pod.
    volumes: Vec<PathBuf>,
}

impl<'a> Cluster<'a> {
    pub fn new(sandbox: &'a Sandbox, release: Release, secret_dir: &Path) -> Cluster<'a> {
        let mut image = Image::build(sandbox);
        image.user = number(&release.pod_template()["spec"]["securityContext"]["runAsUser"]);
        let pod_count: usize = number(&release.stateful_set()["spec"]["replicas"]);
        let mut cluster = Cluster { sandbox, image, release, secret_dir: secret_dir.to_owned(), volumes: Vec::new() };
        cluster.volumes = (0..pod_count).map(|_| cluster.new_volume()).collect();
        cluster
    }

    /// Starts a pod at a new address, with the persistent volume of its ordinal.
    pub fn start_pod(&self, ordinal: usize) -> Container {
        let (set, container) = (self.release.stateful_set(), self.release.container());
        let name = format!("{}-{ordinal}", text(&set["metadata"]["name"]));
        let mut spec = ContainerSpec::new(&name, &[]);
        for variable in items(&container["env"]) {
            spec = spec.env(text(&variable["name"]), &self.value_of(variable, &name));
        }
        let expand = |word: &Value| {
            spec.env
                .iter()
                .fold(text(word).to_owned(), |word, (name, value)| word.replace(&format!("$({name})"), value))
        };
        spec.entrypoint = Some(items(&container["command"]).iter().map(expand).collect());
        spec.has_read_only_root = container["securityContext"]["readOnlyRootFilesystem"] == true;
        spec.mounts.extend(items(&container["volumeMounts"]).iter().map(|mount| Mount {
            source: self.volume(&mount["name"], ordinal),
            target: text(&mount["mountPath"]).to_owned(),
            is_read_only: mount["readOnly"] == true,
        }));

        // Only a headless Service with `publishNotReadyAddresses` gives a pod its DNS name before the pod is ready.
        let service_name = text(&set["spec"]["serviceName"]);
        let service = &self.release.named("Service", service_name)["spec"];
        assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true);
        assert!(selects(&service["selector"], self.release.pod_template()));
        let endpoint = self.sandbox.network.connect(&name);
        let dns_name = format!("{name}.{service_name}.{NAMESPACE}.svc.cluster.local");
        self.sandbox.network.publish_name(&dns_name, endpoint.address);
        Container::start_on(endpoint, self.sandbox, &self.image, spec)
    }

    fn value_of(&self, variable: &Value, pod_name: &str) -> String {
        let source = &variable["valueFrom"];
        if source["fieldRef"]["fieldPath"] == "metadata.name" {
            pod_name.to_owned()
        } else if let Some(key) = source["secretKeyRef"]["key"].as_str() {
            fs::read_to_string(self.secret_dir.join(key)).unwrap()
        } else {
            text(&variable["value"]).to_owned()
        }
    }

    /// Returns the directory of the volume `name` for one pod.
    fn volume(&self, name: &Value, ordinal: usize) -> PathBuf {
        if self.release.stateful_set()["spec"]["volumeClaimTemplates"][0]["metadata"]["name"] == *name {
            return self.volumes[ordinal].clone();
        }
        let volumes = items(&self.release.pod_template()["spec"]["volumes"]);
        let volume = volumes.iter().find(|volume| volume["name"] == *name).unwrap();
        let directory = self.new_volume();
        if let Some(config_map) = volume["configMap"]["name"].as_str() {
            for (file, contents) in self.release.named("ConfigMap", config_map)["data"].as_object().unwrap() {
                fs::write(directory.join(file), text(contents)).unwrap();
            }
        }
        for item in items(&volume["secret"]["items"]) {
            let file = directory.join(text(&item["path"]));
            fs::write(&file, fs::read(self.secret_dir.join(text(&item["key"]))).unwrap()).unwrap();
            fs::set_permissions(file, Permissions::from_mode(number(&volume["secret"]["defaultMode"]))).unwrap();
        }
        directory
    }

    /// Creates an empty volume. It belongs to root, and the pod can write to it only through its `fsGroup`.
    fn new_volume(&self) -> PathBuf {
        let directory = self.sandbox.new_directory("volume");
        let group = number(&self.release.pod_template()["spec"]["securityContext"]["fsGroup"]);
        chown(&directory, None, Some(group)).unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(0o2775)).unwrap();
        directory
    }

    /// Runs one of the chart's probes once. Like the kubelet, it accepts any certificate.
    pub fn passes_probe(&self, pod: &Container, probe: &str) -> bool {
        let request = &self.release.container()[probe]["httpGet"];
        let (scheme, port) = (text(&request["scheme"]), self.release.container_port(&request["port"]));
        let url = format!("{scheme}://{}:{port}{}", pod.endpoint.address, text(&request["path"]));
        let curl = Command::new("curl").args(["--fail", "--insecure", "--noproxy", "*", &url]).output();
        curl.unwrap().status.success()
    }

    #[track_caller]
    pub fn await_probe(&self, pod: &Container, probe: &str) {
        eventually(probe, || {
            pod.assert_running();
            self.passes_probe(pod, probe).then_some(())
        });
    }

    /// Forwards the port `port_name` of a Service to `pod`. Returns the Service's address, and the forwarder.
    pub fn open_service(&self, service_name: &str, port_name: &str, pod: &Container) -> (String, PortForwarder) {
        let service = &self.release.named("Service", service_name)["spec"];
        assert!(selects(&service["selector"], self.release.pod_template()));
        let port = items(&service["ports"]).iter().find(|port| port["name"] == port_name).unwrap();
        let [port, target_port] = [&port["port"], self.release.container_port(&port["targetPort"])].map(number);
        let dns_name = format!("{service_name}.{NAMESPACE}.svc.cluster.local");
        self.sandbox.network.publish_name(&dns_name, GATEWAY);
        let forwarder = PortForwarder::start((GATEWAY, port).into(), (pod.endpoint.address, target_port).into());
        (format!("{dns_name}:{port}"), forwarder)
    }
}

fn number<T: DeserializeOwned>(value: &Value) -> T {
    T::deserialize(value).unwrap()
}
