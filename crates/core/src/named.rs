//! Enums whose variants have names that people and programs rely on.

/// Declares an enum with its `name` method, and with the list `ALL` if that is asked for, so that neither can miss a variant.
macro_rules! named_enum {
    (
        $(#[$meta:meta])*
        pub enum $kind:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)+ }
        $(#[$name_doc:meta])*
        pub const fn name;
        $(pub const $all:ident;)?
    ) => {
        $(#[$meta])*
        pub enum $kind { $($(#[$doc])* $variant,)+ }

        impl $kind {
            named_enum!([$($variant)+] $($all)?);

            $(#[$name_doc])*
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }
        }
    };
    ([$($variant:ident)+]) => {};
    ([$($variant:ident)+] $all:ident) => {
        /// All of them.
        pub const $all: [Self; [$(Self::$variant),+].len()] = [$(Self::$variant),+];
    };
}

pub(crate) use named_enum;
