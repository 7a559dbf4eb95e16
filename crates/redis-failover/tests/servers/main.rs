//! Tests of the program and the library with real servers, real brokers and real networks.
//!
//! All tests are one program, because the rig, `common`, takes most of the build time. Each file
//! covers one topic. The tests run in parallel, because they mostly wait.

mod access;
mod backups;
mod balancer;
mod broker_conformance;
mod broker_stores;
mod cli;
mod cluster;
mod cluster_addresses;
mod cluster_disks;
mod cluster_failover;
mod cluster_faults;
mod cluster_fencing;
mod cluster_files;
mod cluster_hooks;
mod cluster_members;
mod cluster_partitions;
mod cluster_pause;
mod cluster_returning;
mod cluster_stops;
mod codis;
mod commands;
#[path = "../common/mod.rs"]
mod common;
mod distance;
mod docs;
mod doctor;
mod drift;
mod embedding;
mod emptied;
mod etcd_users;
mod examples;
mod failover;
mod fencing;
mod flapping;
mod front;
mod front_tls;
mod halt;
mod hooks;
mod identity;
mod journal;
mod ledisdb;
mod listeners;
mod logins;
mod monitoring;
mod openapi;
mod original;
mod pause;
mod reboot;
mod register;
mod reload;
mod replicas;
mod returning;
mod rig;
mod rules;
mod sentinel;
mod settings;
mod silence;
mod slow;
mod switchover;
mod systemd;
mod tls;
mod trouble;
mod xcodis;
