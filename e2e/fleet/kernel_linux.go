package fleet

// WithoutNftables simulates a kernel without nftables, for agents that start later and their
// children.
func (n *Node) WithoutNftables() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noNftables = true
}
