//! The settings of a container that a deploy makes, and which services cannot have one. Pure.
//!
//! The engine shows the settings of a container with the defaults of its image in them. Those are taken out, so that the new
//! image's apply.

use std::{
    collections::{BTreeMap, HashMap},
    net::Ipv4Addr,
};

use bollard::models::{ContainerCreateBody, EndpointSettings, HealthConfig, HostConfig, Mount, MountType};
use wardkeep_node::containers::short_id;

use super::{
    container::{CANDIDATE, Known, NUMBER, ONE_OFF, PROJECT, REPLACES, SERVICE, TAG},
    defaults::{self, Defaults, USER_OF_IMAGE},
};

const OF_COMPOSE: &str = "com.docker.compose.";
/// Compose 2 and later recreate a container if this is not the digest of the image that its tag names.
pub(super) const IMAGE: &str = "com.docker.compose.image";
/// They also do if this has changed. In Compose 1, it includes the ID of the image, and only the compose file has the rest.
const CONFIG_HASH: &str = "com.docker.compose.config-hash";
/// The image and the hash with which Compose 1 has made the container.
const ORIGINAL: &str = "wardkeep.deploy.original";

/// The ID and the name of the image of the container that it has replaced.
const EARLIER: &str = "wardkeep.deploy.earlier";

/// The image of a successor.
pub(super) struct Image<'a> {
    pub(super) id: &'a str,
    pub(super) name: &'a str,
    /// See [`IMAGE`].
    pub(super) digest: &'a str,
}

/// A container to make.
pub(super) struct Settings {
    pub(super) name: String,
    /// Without its image and its networks.
    pub(super) body: ContainerCreateBody,
    /// By name.
    pub(super) networks: BTreeMap<String, EndpointSettings>,
}

/// The name that the image with this ID had for the service, before a deploy made `container`.
pub(super) fn earlier_name<'a>(container: &'a Known, image: &str) -> Option<&'a str> {
    container.label(EARLIER)?.strip_prefix(image)?.strip_prefix(' ')
}

/// Whether the compose file gives it a MAC address. Engines before 28 derive theirs from the IP address, as `ours` shows. Later ones
/// make up a local one, which cannot be told from a chosen one.
pub(super) fn has_own_mac(container: &Known, ours: Option<&Known>) -> Option<bool> {
    let underived = |container: &Known| {
        container.networks().find_map(|(_, it)| {
            let [a, b, c, d] = it.ip_address.as_ref()?.parse::<Ipv4Addr>().ok()?.octets();
            it.mac_address
                .clone()
                .filter(|mac| !mac.is_empty() && *mac != format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}"))
        })
    };
    let Some(mac) = underived(container) else { return Some(false) };
    let is_local = u8::from_str_radix(mac.get(..2)?, 16).ok()? & 2 != 0;
    (!is_local || underived(ours?).is_none()).then_some(true)
}

/// Why no second container can run beside this one. The text follows "because".
pub(super) fn exclusive<'a>(
    container: &Known,
    all: impl Iterator<Item = &'a Known>,
    ours: Option<&Known>,
) -> Option<String> {
    let host = container.host()?;
    let mut bindings =
        host.port_bindings.iter().flatten().flat_map(|(_, bindings)| bindings.iter().flatten());
    if let Some(port) = bindings.find(|it| is_fixed(&it.host_port)).and_then(|it| it.host_port.as_ref()) {
        return Some(format!("it publishes port {port}; publish that on the service wardkeep instead"));
    }
    let usual = |separator| {
        [PROJECT, SERVICE, NUMBER].map(|it| container.label(it).unwrap_or_default()).join(separator)
    };
    if !["-", "_"].map(usual).contains(&container.final_name().to_owned()) {
        return Some("it has a `container_name`; remove that".to_owned());
    }
    irreplaceable(container, all, ours)
}

fn is_fixed(wish: &Option<String>) -> bool {
    wish.as_ref().is_some_and(|it| !it.is_empty() && it != "0")
}

/// Why no other container can take its place, even after it has stopped.
pub(super) fn irreplaceable<'a>(
    container: &Known,
    mut all: impl Iterator<Item = &'a Known>,
    ours: Option<&Known>,
) -> Option<String> {
    let host = container.host()?;
    let mut wishes = container.networks().filter_map(|(_, it)| it.ipam_config.as_ref());
    if wishes.any(|it| is_fixed(&it.ipv4_address) || is_fixed(&it.ipv6_address)) {
        return Some("it has a fixed address; remove `ipv4_address` and `ipv6_address`".to_owned());
    }
    if has_own_mac(container, ours) == Some(true) {
        return Some("it has a fixed MAC address; remove `mac_address`".to_owned());
    }
    if host.network_mode.as_ref().is_some_and(|mode| mode == "host" || mode.starts_with("container:")) {
        return Some("it has no network of its own; remove `network_mode`".to_owned());
    }
    let joins_it = |other: &&Known| {
        let modes = other.host().into_iter().flat_map(|it| [&it.network_mode, &it.pid_mode, &it.ipc_mode]);
        modes.flatten().any(|mode| mode.strip_prefix("container:") == Some(container.id()))
    };
    all.find(joins_it).map(|other| format!("{} runs in one of its namespaces", other.name()))
}

/// Where a container has a volume or a folder of the machine to which it can write.
pub(super) fn writable(container: &Known) -> Option<String> {
    let mounts = container.inspected.mounts.iter().flatten();
    let is_shared = |typ: &Option<String>| matches!(typ.as_deref(), Some("volume" | "bind"));
    mounts
        .filter(|it| it.rw == Some(true) && is_shared(&it.typ))
        .filter_map(|it| it.destination.clone())
        .min()
}

fn unless_default<T: PartialEq>(value: Option<T>, default: &Option<T>) -> Option<T> {
    if value == *default { None } else { value }
}

fn without(values: Option<Vec<String>>, defaults: &Option<Vec<String>>) -> Option<Vec<String>> {
    Some(values?.into_iter().filter(|value| !defaults.iter().flatten().any(|it| it == value)).collect())
}

/// The engine fills in each field that is not set.
fn own_health_check(check: HealthConfig, default: HealthConfig) -> HealthConfig {
    HealthConfig {
        test: unless_default(check.test, &default.test),
        interval: unless_default(check.interval, &default.interval),
        timeout: unless_default(check.timeout, &default.timeout),
        retries: unless_default(check.retries, &default.retries),
        start_period: unless_default(check.start_period, &default.start_period),
        start_interval: unless_default(check.start_interval, &default.start_interval),
    }
}

/// What the compose file says.
fn of_service(old: &Known, defaults: &Defaults) -> ContainerCreateBody {
    let image = defaults.old.clone();
    let config = old.inspected.config.clone().unwrap_or_default();
    let mut labels = config.labels.unwrap_or_default();
    // Compose also puts its labels on the images that it builds.
    let is_of_image =
        |name: &String, value: &String| image.labels.as_ref().and_then(|it| it.get(name)) == Some(value);
    labels.retain(|name, value| {
        name.starts_with(OF_COMPOSE) || name.starts_with("wardkeep.") || !is_of_image(name, value)
    });
    if defaults::possible_user(old).is_none() {
        labels.insert(USER_OF_IMAGE.to_owned(), "true".to_owned());
    }
    // With an entrypoint of its own, a container does not get the command of its image.
    let entrypoint = unless_default(config.entrypoint, &image.entrypoint);
    let check = config.healthcheck.map(|it| own_health_check(it, image.healthcheck.unwrap_or_default()));
    ContainerCreateBody {
        hostname: config.hostname.filter(|name| name != short_id(old.id())),
        domainname: config.domainname,
        user: defaults::user(old, defaults).map(str::to_owned),
        exposed_ports: without(config.exposed_ports, &image.exposed_ports),
        tty: config.tty,
        open_stdin: config.open_stdin,
        env: Some(defaults::split_variables(old, &defaults.old).0.to_vec()),
        cmd: if entrypoint.is_some() { config.cmd } else { unless_default(config.cmd, &image.cmd) },
        entrypoint,
        healthcheck: check.filter(|it| *it != HealthConfig::default()),
        volumes: without(config.volumes, &image.volumes),
        working_dir: unless_default(config.working_dir, &image.working_dir),
        labels: Some(labels),
        stop_signal: unless_default(config.stop_signal, &image.stop_signal),
        stop_timeout: config.stop_timeout,
        host_config: host_config(old),
        ..ContainerCreateBody::default()
    }
}

/// What a container that takes the place of `old` gets from the machine.
pub(super) fn host_config(old: &Known) -> Option<HostConfig> {
    old.inspected.host_config.clone().map(|host| with_volumes_of(old, host))
}

/// The same for a candidate.
pub(super) fn unpublished(host: HostConfig) -> HostConfig {
    HostConfig { restart_policy: None, port_bindings: None, publish_all_ports: None, ..host }
}

/// Names the anonymous volumes of a container, so that the next one has their data. Compose does the same.
fn with_volumes_of(old: &Known, mut host: HostConfig) -> HostConfig {
    let mut mounts = host.mounts.take().unwrap_or_default();
    let is_inherited = host.volumes_from.as_ref().is_some_and(|from| !from.is_empty());
    for volume in old.inspected.mounts.iter().flatten().filter(|it| it.typ.as_deref() == Some("volume")) {
        let is_bound =
            host.binds.iter().flatten().any(|bind| bind.split(':').nth(1) == volume.destination.as_deref());
        match mounts.iter_mut().find(|it| it.target == volume.destination) {
            Some(mount) => mount.source.clone_from(&volume.name),
            None if is_bound || is_inherited => {}
            None => mounts.push(Mount {
                typ: Some(MountType::VOLUME),
                source: volume.name.clone(),
                target: volume.destination.clone(),
                read_only: volume.rw.map(|it| !it),
                ..Mount::default()
            }),
        }
    }
    HostConfig { mounts: Some(mounts), ..host }
}

fn networks(old: &Known, aliases: impl Fn(&String) -> bool) -> BTreeMap<String, EndpointSettings> {
    let wish = |it: &EndpointSettings| EndpointSettings {
        aliases: Some(it.aliases.iter().flatten().filter(|alias| aliases(alias)).cloned().collect()),
        links: it.links.clone(),
        driver_opts: it.driver_opts.clone(),
        gw_priority: it.gw_priority,
        ..EndpointSettings::default()
    };
    old.networks().map(|(name, endpoint)| (name.clone(), wish(endpoint))).collect()
}

/// A container that takes the place of `old`.
pub(super) fn successor(old: &Known, defaults: &Defaults, image: &Image<'_>) -> Settings {
    let mut body = of_service(old, defaults);
    let labels = body.labels.get_or_insert_default();
    labels.insert(REPLACES.to_owned(), old.id().to_owned());
    labels.insert(TAG.to_owned(), image.name.to_owned());
    labels.insert(EARLIER.to_owned(), format!("{} {}", old.image(), old.tag()));
    labels.entry(IMAGE.to_owned()).and_modify(|digest| image.digest.clone_into(digest));
    if old.is_of_compose_v1() {
        let made_with = format!("{} {}", old.image(), old.label(CONFIG_HASH).unwrap_or_default());
        let original = labels.entry(ORIGINAL.to_owned()).or_insert(made_with).clone();
        let hash = original.strip_prefix(image.id).map_or("unknown", str::trim);
        labels.insert(CONFIG_HASH.to_owned(), hash.to_owned());
    }
    let name = format!("{}_{}", short_id(old.id()), old.final_name());
    Settings { name, body, networks: networks(old, |alias| alias != short_id(old.id())) }
}

/// A container like `old` that only we can find, as those of `compose run` are. `unique` is for its name.
pub(super) fn candidate(old: &Known, defaults: &Defaults, unique: &str) -> Settings {
    let mut body = of_service(old, defaults);
    // Other proxies find containers by their labels.
    let mut labels: HashMap<_, _> = body.labels.take().unwrap_or_default();
    labels.retain(|name, _| name.starts_with(OF_COMPOSE) && name != NUMBER);
    let marks = [(ONE_OFF, "True"), (CANDIDATE, "true"), ("traefik.enable", "false")];
    labels.extend(marks.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let host = unpublished(body.host_config.take().unwrap_or_default());
    // The engine's DNS knows host names, too.
    let body = ContainerCreateBody { hostname: None, labels: Some(labels), host_config: Some(host), ..body };
    let [project, service] = [PROJECT, SERVICE].map(|name| old.label(name).unwrap_or_default());
    Settings { name: format!("{project}-{service}-trial-{unique}"), body, networks: networks(old, |_| false) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn web(change: impl FnOnce(&mut Value)) -> Known {
        let mut inspected = json!({
            "Id": "0123456789abcdef", "Name": "/shop-web-2", "Image": "sha256:old",
            "Config": {
                "Image": "shop", "Hostname": "0123456789ab", "Env": ["DB=db", "VERSION=1"], "Cmd": ["old.py"], "User": "app",
                "Healthcheck": { "Test": ["CMD", "old"], "Interval": 5 },
                "Labels": { PROJECT: "shop", SERVICE: "web", NUMBER: "2", IMAGE: "sha256:old", CONFIG_HASH: "hash", "built": "1" },
            },
            "HostConfig": { "RestartPolicy": { "Name": "always" } },
            "Mounts": [{ "Type": "volume", "Name": "f00d", "Destination": "/cache", "RW": true }],
            "NetworkSettings": { "Networks": { "shop_default": { "Aliases": ["web", "0123456789ab"], "IPAddress": "10.0.0.2" } } },
        });
        change(&mut inspected);
        Known::of(inspected)
    }

    fn defaults() -> Defaults {
        let check = json!({ "Test": ["CMD", "old"] });
        let config = json!({ "Env": ["VERSION=1"], "Cmd": ["old.py"], "Healthcheck": check, "Labels": { "built": "1", PROJECT: "shop" } });
        Defaults { old: serde_json::from_value(config).unwrap(), new: Default::default() }
    }

    #[test]
    fn a_successor_has_the_settings_of_the_service_and_the_defaults_of_its_own_image() {
        let Settings { name, body, networks } = successor(
            &web(|_| {}),
            &defaults(),
            &Image { id: "sha256:index", name: "shop:2", digest: "sha256:new" },
        );
        assert_eq!(name, "0123456789ab_shop-web-2");
        assert_eq!(json!(networks), json!({ "shop_default": { "Aliases": ["web"] } }));
        let expected = json!({
            "User": "app", "Env": ["DB=db"], "Healthcheck": { "Interval": 5 },
            "Labels": {
                PROJECT: "shop", SERVICE: "web", NUMBER: "2", IMAGE: "sha256:new", CONFIG_HASH: "hash",
                TAG: "shop:2", EARLIER: "sha256:old shop", REPLACES: "0123456789abcdef",
            },
            "HostConfig": {
                "RestartPolicy": { "Name": "always" },
                "Mounts": [{ "Type": "volume", "Source": "f00d", "Target": "/cache", "ReadOnly": false }],
            },
        });
        assert_eq!(json!(body), expected);
    }

    #[test]
    fn no_name_of_its_service_leads_to_a_candidate() {
        let old = web(|it| it["Config"]["Hostname"] = "web".into());
        let Settings { body, networks, .. } = candidate(&old, &defaults(), "1");
        assert_eq!((body.hostname, json!(networks)), (None, json!({ "shop_default": { "Aliases": [] } })));
        assert_eq!(
            (&*body.labels.unwrap()[ONE_OFF], body.host_config.unwrap().restart_policy),
            ("True", None)
        );
    }

    #[test]
    fn a_service_that_cannot_run_twice_says_why() {
        let why = |change: fn(&mut Value)| {
            exclusive(&web(change), [].iter(), Some(&web(|_| {}))).unwrap_or_default()
        };
        assert_eq!(
            why(|it| it["HostConfig"]["PortBindings"] = json!({ "80/tcp": [{ "HostPort": "" }] })),
            ""
        );
        assert_eq!(why(|it| it["Name"] = "/0123456789ab_shop_web_2".into()), "");
        assert!(
            why(|it| it["HostConfig"]["PortBindings"] = json!({ "80/tcp": [{ "HostPort": "81" }] }))
                .contains("port 81")
        );
        assert!(why(|it| it["Name"] = "/web".into()).contains("container_name"));
        let fix = |it: &mut Value| {
            it["NetworkSettings"]["Networks"]["shop_default"]["IPAMConfig"] =
                json!({ "IPv4Address": "10.0.0.2" })
        };
        assert_eq!(
            why(|it| it["NetworkSettings"]["Networks"]["shop_default"]["MacAddress"] =
                "02:42:0a:00:00:02".into()),
            ""
        );
        assert!(
            why(|it| it["NetworkSettings"]["Networks"]["shop_default"]["MacAddress"] =
                "02:00:00:00:00:07".into())
            .contains("mac_address")
        );
        assert!(why(fix).contains("fixed address"));
        assert_eq!(writable(&web(|_| {})).as_deref(), Some("/cache"));
    }
}
