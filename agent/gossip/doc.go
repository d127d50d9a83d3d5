// Package gossip distributes each node's signed record and liveness to all other nodes, without a
// server. It wraps memberlist and knows nothing about services.
//
// # Records
//
// A node publishes a record: a vector of opaque parts. On the wire, part 0 is the node's
// certificate. Each part has a version that consists of a registration and an edition. The
// registration grows when the node registers again, so a node with a wiped disk is newer. Every
// publication increments the edition, and only changed parts get the new value. The upper bits of
// the edition are the node's persisted start count, so a restarted node is newer too.
//
// All nodes share the gossip key, so each part is signed with the node's own key. The signature
// covers the cluster, node, version, index and body hash, plus the number of parts and a hash over
// the editions and hashes of all parts as of this edition. The newest header therefore describes
// the complete record. A record is visible only as it was published, never truncated or mixed from
// two publications. The previous one stays visible until the newest is complete. A node leaves by
// publishing a signed leave record.
//
// Merging is pure, and independent of the order and repetition of parts. The newer version wins. If
// two parts have the same version but different content, which an honest node never signs, the same
// one wins everywhere and the conflict is counted. A node that sees its own signature on an unknown
// version, because its disk was restored from a backup, continues above that version.
//
// # Dissemination
//
//   - A changed part that fits into one packet is broadcast, and each node that did not know it
//     rebroadcasts it eight times. Larger parts and large batches of changes are announced by a header and the
//     ID of a node that has the data.
//   - Each ack carries the sum of its sender's versions. A node that stays behind fetches what it
//     missed, within about two seconds; see repair.go.
//   - Push/pull runs over TCP between two nodes every 30 s and on each join. It carries only the
//     version of each complete record (40 bytes per node), so its size does not depend on the
//     records.
//   - Missing parts are fetched by RPC (Config.Fetch) from the announcer, then the owner, then any
//     other node, a few at a time, until they arrive. A response contains only parts newer than the
//     requester's. Versions in push/pull are unsigned, so they only trigger fetches. A node that
//     would have to connect to many others for their first records fetches them in batches.
//   - If a firewall blocks UDP but not TCP, the node polls one other node per second for updates,
//     and the others poll it.
//   - A node behind NAT sends keepalives so that the NAT admits other nodes' packets. Two such
//     nodes use a third as a relay.
//
// # Failure detection
//
// memberlist probes the members. With the measured settings, all nodes detect a crash in about 1.5
// s (3 s at most), and 30 % packet loss causes hardly any false positives. A dead node keeps its
// record; only Forget, or a leave followed by expiry, drops it. A node's memberlist name is its ID
// plus its address. A node that restarts at another address thus has a new name, which memberlist
// accepts immediately, whereas it would reject the same name until the old address was dead. This
// package treats both names as one member. Two addresses that stay alive under one ID are a
// conflict, which is counted and logged.
//
// A node is overloaded if its timers are late, if it sees many members return from the dead, or if its
// threads wait for a CPU during a burst of broadcasts. It then waits longer for the answers to its
// probes, sends broadcasts more slowly, and leaves the spreading of first records to repairs; see overload.go.
//
// Missing nodes are retried indefinitely, a few every 10 s: dead members, the addresses in
// Config.Peers and those saved on disk, but not members that left.
//
// Two clusters never merge, even if addresses are reused. Their authenticated labels and their keys
// differ, and each record is signed for its cluster.
package gossip
