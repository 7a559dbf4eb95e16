//! JSON schemas of the types that are serialized as strings.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::addr::Addr;
use crate::node::{GroupName, NodeId};
use crate::time::Time;

macro_rules! text {
    ($type:ty, $name:literal, $schema:tt) => {
        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                $name.into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    };
}

text!(Addr, "Address", {
    "description": "`host:port`, with an IPv6 address in brackets",
    "type": "string",
    "pattern": r"^(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]{1,253}):[1-9][0-9]{0,4}$",
    "examples": ["10.0.0.1:6379", "[::1]:6379"]
});
text!(GroupName, "GroupName", {
    "description": "The name of a group, which never changes",
    "type": "string"
});
text!(NodeId, "NodeName", { "description": "The name of a node", "type": "string" });
text!(Time, "Time", {
    "description": "RFC 3339 in UTC with milliseconds",
    "type": "string",
    "format": "date-time"
});
