// Package shares holds the servers' decisions about shared volumes and storage classes: how classes and
// credentials are stored, which node gets a claim, when a claim expires, and the steps of a move between
// classes. Everything is a function of a state snapshot. Callers authorize, and commit the changes.
//
// Two mechanisms keep a single writer alone. The scheduler avoids placing writers that conflict. The
// claims in cluster.Sharing are the guarantee: they are granted by compare-and-set, and outlast the tasks
// until their writes are flushed. [Round] resolves the conflicts that the scheduler could not foresee.
package shares
