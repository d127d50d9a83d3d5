// Package arbiter decides which replica of a replicated volume may be written to. It is pure: servers
// change a volume's record with [Apply] and the request functions, and each node derives its next
// step from the record and its DRBD state with [Decide]. Safety depends on no clock and on no failure
// detector: the leader may request a failover at any time.
//
// DRBD runs with protocol C, "fencing resource-and-stonith", "on-io-error detach" and
// "on-no-data-accessible suspend-io". A primary that loses its peer therefore suspends I/O, and calls
// the fence-peer handler. The handler lets it continue only if the node holds the volume's permit, a
// file that does not survive a reboot.
//
// # Safety rules
//
//  1. A node takes the permit only after its own claim has excluded the peer.
//  2. Every change is a compare-and-set on the generation, so only one of two claims succeeds.
//  3. Only a replica that the record lists as current can claim. An excluded one still reports UpToDate.
//  4. Only a replica that reports UpToDate claims. DRBD calls no handler when a disk is detached.
//  5. A node disconnects before it claims, so no write reaches only the peer while the claim is delayed.
//  6. A replica that is not UpToDate ceases to be current before it connects. A connection to a diskless
//     peer makes any intact disk UpToDate, and a primary does not suspend I/O during a resynchronization.
//  7. A replica ceases to be current before it is attached again, unless its peer is excluded. A failed
//     disk keeps its old metadata.
//  8. The primary readmits its peer only if it gives up the permit, and then sees the peer connected and
//     UpToDate. DRBD ignores the result of a handler that it called before that connection.
//  9. A deposed primary kills its tasks before it resumes I/O, which can complete a pending write.
//  10. After a restore or recovery, no replica is current until both have reported and connected.
//  11. A node saves each revision before it acts on it, and replaces an older record with the saved one.
//  12. A connected primary reports only once its peer sees the connection too. A host that was frozen
//     still sees a connection that has ended.
//
// The tests explore these functions against a model of DRBD, and find a violation without each rule.
package arbiter
