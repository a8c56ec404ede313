//! Keeps the values of `env_file`s out of what is passed on: `status`, the history, notifications and exports.
//!
//! Programs quote their settings when they fail. The list is that of the whole process, because one program may quote another's.

use percent_encoding::percent_decode_str;
use wardkeep_proto::{sync::Mutex, v1};

/// A shorter value, such as `true` or a port, would be found in unrelated text.
const MIN_BYTES: usize = 8;

/// The same for a value that is known to be a password.
const MIN_PASSWORD_BYTES: usize = 4;

const SECRET_NAMES: [&str; 6] = ["PASS", "SECRET", "TOKEN", "KEY", "PWD", "PIN"];

/// Beyond so many, the shortest go. The files of one program have 2 MiB at most.
const MAX_VALUES: usize = 4_096;

/// Each value with what takes its place, the longest first.
#[derive(Default)]
struct Secrets(Vec<(String, String)>);

static KNOWN: Mutex<Secrets> = Mutex::new(Secrets(Vec::new()));

impl Secrets {
    fn add(&mut self, name: &str, value: &str) {
        let is_password = SECRET_NAMES.iter().any(|it| name.to_ascii_uppercase().contains(it));
        // Output is read line by line.
        for line in value.lines().map(str::trim) {
            self.insert(name, line, if is_password { MIN_PASSWORD_BYTES } else { MIN_BYTES });
        }
        if let Some(password) = password_in_url(value) {
            self.insert(name, password, MIN_PASSWORD_BYTES);
            self.insert(name, &percent_decode_str(password).decode_utf8_lossy(), MIN_PASSWORD_BYTES);
        }
    }

    fn insert(&mut self, name: &str, value: &str, least: usize) {
        if value.len() >= least && self.0.iter().all(|(known, _)| known != value) {
            let place = self.0.partition_point(|(known, _)| known.len() >= value.len());
            self.0.insert(place, (value.to_owned(), format!("${{{name}}}")));
            self.0.truncate(MAX_VALUES);
        }
    }

    fn hide(&self, text: &mut String) {
        for (value, name) in &self.0 {
            if text.contains(value) {
                *text = text.replace(value, name);
            }
        }
    }
}

fn password_in_url(value: &str) -> Option<&str> {
    let (user_and_password, _) = value.split_once("://")?.1.rsplit_once('@')?;
    Some(user_and_password.split_once(':')?.1)
}

/// Notes a variable from a file.
pub fn add(name: &str, value: &str) {
    KNOWN.lock().add(name, value);
}

/// Notes a value that a stored release has, if its variable is one from a file.
pub fn add_earlier(name: &str, value: &str) {
    let mut known = KNOWN.lock();
    if known.0.iter().any(|(_, shown)| *shown == format!("${{{name}}}")) {
        known.add(name, value);
    }
}

/// The text with `${NAME}` in place of each value.
pub fn hidden(mut text: String) -> String {
    KNOWN.lock().hide(&mut text);
    text
}

/// The same for all that an error quotes.
pub fn hide_in_error(error: &mut v1::Error) {
    let known = KNOWN.lock();
    let causes = error.causes.iter_mut().map(|cause| &mut cause.what);
    let activities = error.activities.iter_mut().flat_map(|activity| &mut activity.lines);
    let texts = [&mut error.what, &mut error.user_message].into_iter().chain(&mut error.output);
    texts.chain(causes).chain(activities).for_each(|text| known.hide(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_the_passwords_in_them_become_names_and_short_settings_stay() {
        let mut secrets = Secrets::default();
        secrets.add("DATABASE_URL", "postgres://shop:p%40ss-7@db/shop");
        secrets.add("SMTP_PASS", "hunt");
        secrets.add("PORT", "8000");
        secrets.add("DEBUG", "true");
        secrets.add("CERT", "-----BEGIN-----\nMIIEvQIBADANBg\n");
        for (text, expected) in [
            ("cannot reach postgres://shop:p%40ss-7@db/shop", "cannot reach ${DATABASE_URL}"),
            ("password 'p@ss-7' is wrong", "password '${DATABASE_URL}' is wrong"),
            ("login hunt at 8000 is not true", "login ${SMTP_PASS} at 8000 is not true"),
            ("bad line MIIEvQIBADANBg", "bad line ${CERT}"),
        ] {
            let mut text = text.to_owned();
            secrets.hide(&mut text);
            assert_eq!(text, expected);
        }
    }
}
