// Package shares holds the servers' decisions about shared volumes and storage classes: how classes and
// credentials are stored, which node gets a claim, when a claim expires, and the steps of a move between
// classes. Everything is a function of a state snapshot. Callers authorize, and commit the changes.
//
// Two mechanisms keep a single writer alone. The scheduler avoids placing writers that conflict. The
// claims in cluster.Sharing are the guarantee: they are granted by compare-and-set, and outlast the tasks
// until their writes are flushed. [Round] resolves the conflicts that the scheduler could not foresee.
//
// # The path of a claim
//
// A shared volume has a list of claims in Raft (cluster.Sharing). They belong to nodes, because a
// node's cached writes outlast its tasks.
//
//  1. The scheduler places a writer where it does not conflict with other writers, or with the
//     claim of a node that is down. The leader stops an allocation that waits in vain all the same
//     (shares.Round).
//  2. The node's controller (agent/internal/storage/shares) has a helper process mount the share
//     and check its marker. If the claim can expire, the supervisor's fence and watchdog take over
//     the allocation.
//  3. The leader grants the claim by compare-and-set. The controller records the allocation, and
//     the task starts.
//  4. When the allocation's processes are gone, a helper flushes the share. Only then does the
//     controller give up the claim, and unmount the share.
//  5. If the node is down instead, the claim stays until the node returns, an operator releases it,
//     or it expires. With a watchdog, the supervisor has by then flushed the share or let the host
//     be reset.
package shares
