//! Declares each setting once: its key, its description, its default, the effect of a change, its flag and its label.
//!
//! ```text
//! settings! {
//!     pub struct ProxyFile {
//!         /// The description, for the schema and the reference.
//!         pub key: Type = default => Change, label(reader);
//!     }
//!     flags ProxyFlags, lists: Replace {
//!         /// The same for a key that also has a flag, and perhaps a variable.
//!         #[arg(long, env = "WARDKEEP_OTHER")]
//!         pub other: Type = default => Change;
//!     }
//! }
//! ```
//!
//! All that follows the type is optional. `default` is what `config apply` shows for a key that the file leaves out, so that
//! writing it down is not a change. `reader` is a function in [`crate::label`]. Each block of `flags` also becomes a struct for clap.

use serde_json::Value;

/// What `config apply` does if a key has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Live,
    /// It applies to nodes that connect from then on.
    ForNewSessions,
    Restarts,
    /// Copies get it at their start.
    RestartsCopies,
    /// A program with `notify` also gets it at its start, in its environment.
    RestartsCopiesAndNotifying,
    Refused,
}

impl Change {
    /// For the schema and the reference.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::ForNewSessions => "live, for nodes that connect from then on",
            Self::Restarts => "restarts",
            Self::RestartsCopies => "live; with `serve`, restarts",
            Self::RestartsCopiesAndNotifying => "live; with `notify` or `serve`, restarts",
            Self::Refused => "refused",
        }
    }
}

/// Sets a key of the table `T` from the text of a label.
type ReadLabel<T> = fn(&mut T, &str) -> Result<(), String>;

/// What [`settings!`] knows of one key of the table `T`.
pub(crate) struct Setting<T> {
    pub(crate) key: &'static str,
    pub(crate) default: Value,
    pub(crate) change: Option<Change>,
    pub(crate) label: Option<ReadLabel<T>>,
}

/// A table that [`settings!`] has declared.
pub(crate) trait Table: Sized {
    fn settings() -> Vec<Setting<Self>>;
}

/// What a flag with several values does to the list in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lists {
    Replace,
    Extend,
}

/// The value of a flag.
pub(crate) trait Flag {
    fn is_given(&self) -> bool;

    /// Combines it with the value in the file, if it is given.
    fn add_to(self, key: &mut Self, lists: Lists);
}

impl Flag for bool {
    fn is_given(&self) -> bool {
        *self
    }

    fn add_to(self, key: &mut Self, _: Lists) {
        *key |= self;
    }
}

impl<T> Flag for Option<T> {
    fn is_given(&self) -> bool {
        self.is_some()
    }

    fn add_to(self, key: &mut Self, _: Lists) {
        *key = self.or(key.take());
    }
}

impl<T> Flag for Vec<T> {
    fn is_given(&self) -> bool {
        !self.is_empty()
    }

    fn add_to(self, key: &mut Self, lists: Lists) {
        if self.is_given() && lists == Lists::Replace {
            key.clear();
        }
        key.extend(self);
    }
}

/// See the [module](self).
macro_rules! settings {
    (
        $(#[$($attribute:tt)*])*
        $visibility:vis struct $Table:ident {
            $(
                $(#[$($of_key:tt)*])*
                $key_visibility:vis $key:ident: $Type:ty $(= $default:expr)? $(=> $change:ident)? $(, label($read:ident))?;
            )*
        }
        $(
            $(#[$($of_flags:tt)*])*
            flags $Flags:ident, lists: $lists:ident {
                $(
                    $(#[doc = $doc:tt])* $(#[serde $serde:tt])* $(#[schemars $schemars:tt])* #[arg $arg:tt]
                    pub $flag:ident: $FlagType:ty $(= $flag_default:expr)? $(=> $flag_change:ident)?;
                )*
            }
        )*
    ) => {
        $(#[$($attribute)*])*
        $visibility struct $Table {
            $($(
                $(#[doc = $doc])* $(#[serde $serde])* $(#[schemars $schemars])*
                $(#[schemars(extend("x-change" = $crate::setting::Change::$flag_change.words()))])?
                pub $flag: $FlagType,
            )*)*
            $(
                $(#[$($of_key)*])*
                $(#[schemars(extend("x-change" = $crate::setting::Change::$change.words()))])?
                $key_visibility $key: $Type,
            )*
        }

        impl $crate::setting::Table for $Table {
            fn settings() -> Vec<$crate::setting::Setting<Self>> {
                use $crate::setting::{Setting, settings};
                vec![
                    $($(Setting {
                        key: stringify!($flag),
                        default: settings!(@default $($flag_default)?),
                        change: settings!(@optional $($crate::setting::Change::$flag_change)?),
                        label: None,
                    },)*)*
                    $(Setting {
                        key: stringify!($key),
                        default: settings!(@default $($default)?),
                        change: settings!(@optional $($crate::setting::Change::$change)?),
                        label: settings!(@optional $(|table: &mut Self, text| $crate::label::$read(&mut table.$key, text))?),
                    },)*
                ]
            }
        }

        $(
            #[derive(clap::Args, Clone, Debug, Default)]
            // A group would show in usage lines as if one of its flags were required.
            #[group(skip)]
            $(#[$($of_flags)*])*
            pub struct $Flags {
                $($(#[doc = $doc])* #[arg $arg] pub $flag: $FlagType,)*
            }

            impl $Flags {
                /// The keys that these flags set.
                pub fn given(&self) -> Vec<&'static str> {
                    let keys = [$((stringify!($flag), $crate::setting::Flag::is_given(&self.$flag)),)*];
                    keys.into_iter().filter(|(_, is_given)| *is_given).map(|(key, _)| key).collect()
                }

                pub fn add_to(self, file: &mut $Table) {
                    $($crate::setting::Flag::add_to(self.$flag, &mut file.$flag, $crate::setting::Lists::$lists);)*
                }
            }
        )*
    };
    (@default) => { serde_json::Value::Null };
    (@default $value:expr) => { serde_json::Value::from($value) };
    (@optional) => { None };
    (@optional $value:expr) => { Some($value) };
}

pub(crate) use settings;
