# Removes two races from server/replication.go, which would fail tests at random. docs/ledisdb.md describes them.

# The freeze.
/var t bytes.Buffer/,/dumpReplication(&t)/d

# The crash: SLAVEOF takes the connection away while it is in use. That is postponed, except during a full copy. The crash
# is certain then, and the tests must show that redis-failover avoids it.
/^func (m \*master) Close/,/^}/ {
    /state.Set/d
    s/m.wg.Wait()/&; m.conn = nil/
}
/^func (m \*master) closeConn/,/^}/ s/m.conn = nil/if m.state.Get() == replSyncState { & }/
