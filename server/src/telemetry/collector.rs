//! Reads from the environment where a signal is exported to
//! ([specification](https://opentelemetry.io/docs/specs/otel/protocol/exporter/)). The exporter itself reads the variables
//! for headers, timeouts and compression.

use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// The SDK allocates its whole queue at the start.
const MAX_QUEUE: u64 = 1_000_000;

/// The variables of one signal: `TRACES` or `LOGS`.
pub(super) struct Variables<'a, E> {
    pub(super) signal: &'a str,
    pub(super) env: E,
}

/// Where a signal goes.
pub(super) struct Collector {
    /// The variable that names it.
    pub(super) variable: String,
    pub(super) endpoint: String,
    pub(super) tls: Option<ClientTlsConfig>,
}

impl<E: Fn(&str) -> Option<String>> Variables<'_, E> {
    /// An empty variable counts as not set.
    fn get(&self, name: &str) -> Option<String> {
        (self.env)(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// The name and the value of an option: that of this signal, or else that of all.
    fn option(&self, option: &str) -> Option<(String, String)> {
        let names =
            [format!("OTEL_EXPORTER_OTLP_{}_{option}", self.signal), format!("OTEL_EXPORTER_OTLP_{option}")];
        names.into_iter().find_map(|name| self.get(&name).map(|value| (name, value)))
    }

    fn file(&self, option: &str) -> Result<Option<Vec<u8>>, String> {
        let read =
            |(name, path)| std::fs::read(&path).map_err(|why| format!("{name}: cannot read {path}: {why}"));
        self.option(option).map(read).transpose()
    }

    /// `None` if the signal is not exported. `warn` gets one line for each setting that has no effect.
    ///
    /// # Errors
    /// Says in one line why the signal cannot be exported.
    pub(super) fn collector(&self, mut warn: impl FnMut(String)) -> Result<Option<Collector>, String> {
        let is_true = |value: String| value.eq_ignore_ascii_case("true");
        let exporters = format!("OTEL_{}_EXPORTER", self.signal);
        let chosen = self.get(&exporters).unwrap_or_else(|| "otlp".to_owned()).to_ascii_lowercase();
        if chosen == "none" || self.get("OTEL_SDK_DISABLED").is_some_and(is_true) {
            return Ok(None);
        }
        let (otlp, others): (Vec<_>, Vec<_>) =
            chosen.split(',').map(str::trim).partition(|name| *name == "otlp");
        if !others.is_empty() {
            warn(format!("{exporters}={} is not supported; use otlp or none", others.join(",")));
        }
        let Some((variable, mut endpoint)) = self.option("ENDPOINT").filter(|_| !otlp.is_empty()) else {
            return Ok(None);
        };
        if let Some((name, other)) =
            self.option("PROTOCOL").filter(|(_, it)| !it.eq_ignore_ascii_case("grpc"))
        {
            warn(format!(
                "{name}={other} is not supported, so grpc is used; name the collector's port for it, usually 4317"
            ));
        }
        if let Some((name, other)) = self.option("COMPRESSION")
            && !["gzip", "none"].contains(&other.to_ascii_lowercase().as_str())
        {
            return Err(format!("{name}={other} is not supported; use gzip or none"));
        }
        if let Some((name, _)) = self.option("TIMEOUT").filter(|(_, it)| it.parse::<u64>().is_err()) {
            warn(format!("{name} is ignored; write a number of milliseconds"));
        }
        let lacks_value = |pair: &str| !pair.trim().is_empty() && !pair.contains('=');
        if let Some((name, _)) = self.option("HEADERS").filter(|(_, it)| it.split(',').any(lacks_value)) {
            warn(format!("a part of {name} is ignored; write KEY=VALUE,KEY=VALUE"));
        }
        let queue = format!("OTEL_{}_MAX_QUEUE_SIZE", if self.signal == "LOGS" { "BLRP" } else { "BSP" });
        if self.get(&queue).and_then(|size| size.parse::<u64>().ok()).is_some_and(|size| size > MAX_QUEUE) {
            return Err(format!("{queue} must be at most {MAX_QUEUE}"));
        }
        if !endpoint.contains("://") {
            let is_insecure = self.option("INSECURE").is_some_and(|(_, value)| is_true(value));
            endpoint.insert_str(0, if is_insecure { "http://" } else { "https://" });
        }
        let tls = match endpoint.split("://").next() {
            Some("http") => None,
            Some("https") => Some(self.tls()?),
            _ => return Err(format!("{variable} must begin with http:// or https://")),
        };
        Ok(Some(Collector { variable, endpoint, tls }))
    }

    fn tls(&self) -> Result<ClientTlsConfig, String> {
        let tls = match self.file("CERTIFICATE")? {
            Some(roots) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(roots)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        match (self.file("CLIENT_CERTIFICATE")?, self.file("CLIENT_KEY")?) {
            (Some(certificate), Some(key)) => Ok(tls.identity(Identity::from_pem(certificate, key))),
            (None, None) => Ok(tls),
            _ => {
                Err("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY"
                    .to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The endpoint of traces or the error, and the warnings. `@` stands for the common prefix.
    fn read(variables: &str) -> String {
        let variables = variables.replace('@', "OTEL_EXPORTER_OTLP_");
        let env = |name: &str| {
            variables.split(' ').find_map(|it| it.strip_prefix(&format!("{name}=")).map(Into::into))
        };
        let mut said = Vec::new();
        let found = Variables { signal: "TRACES", env }.collector(|line| said.push(line));
        said.extend(found.map_or_else(Some, |found| found.map(|it| it.endpoint)));
        said.join(" | ")
    }

    #[test]
    fn the_variable_of_a_signal_comes_first_and_either_can_be_turned_off() {
        for (variables, expected) in [
            ("", ""),
            ("@ENDPOINT=", ""),
            ("@ENDPOINT=http://a @TRACES_ENDPOINT=http://b", "http://b"),
            ("@ENDPOINT=http://a @TRACES_ENDPOINT= OTEL_LOGS_EXPORTER=none", "http://a"),
            ("@LOGS_ENDPOINT=http://a", ""),
            ("@ENDPOINT=http://a OTEL_TRACES_EXPORTER=None", ""),
            ("@ENDPOINT=http://a OTEL_SDK_DISABLED=TRUE", ""),
            ("@ENDPOINT=a:4317", "https://a:4317"),
            ("@ENDPOINT=a:4317 @INSECURE=true", "http://a:4317"),
        ] {
            assert_eq!(read(variables), expected, "{variables}");
        }
    }

    #[test]
    fn what_is_not_supported_is_named() {
        for (variables, expected) in [
            ("@ENDPOINT=http://a @PROTOCOL=http/protobuf", "PROTOCOL=http/protobuf is not supported"),
            ("@ENDPOINT=http://a @COMPRESSION=zstd", "COMPRESSION=zstd is not supported"),
            (
                "@ENDPOINT=http://a OTEL_TRACES_EXPORTER=otlp,zipkin",
                "=zipkin is not supported; use otlp or none | http://a",
            ),
            ("@ENDPOINT=http://a @TIMEOUT=10s", "TIMEOUT is ignored"),
            ("@ENDPOINT=http://a @HEADERS=a=1,b:2", "HEADERS is ignored"),
            ("@ENDPOINT=http://a OTEL_BSP_MAX_QUEUE_SIZE=99999999999", "must be at most"),
            ("@ENDPOINT=unix:///a", "must begin with http://"),
            ("@ENDPOINT=https://a @CERTIFICATE=/no/such", "OTLP_CERTIFICATE: cannot read /no/such"),
            ("@ENDPOINT=https://a @CLIENT_KEY=/dev/null", "set both"),
        ] {
            assert!(read(variables).contains(expected), "{variables}: {}", read(variables));
        }
    }
}
