// Package hostfacts takes a node's measurements for `cluster doctor`: disks, resolvers, certificates
// and the ports of other nodes. Its checks repeat the cheap ones for the problem list.
//
// Probes go only to members of the cluster, which the node chooses itself, and to the host's own
// resolvers. A caller cannot name a target.
package hostfacts
