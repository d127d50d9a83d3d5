// This file defines the approval of job options that give control of a host.

package cluster

// HostAccess says whether a job may use options that give control of a host, such as a block
// device. A job whose tasks see the host's files is also restricted unless an operator submitted
// it. The value is "" for all other jobs, and for a job that was stored while a server ran release
// 0.3.0 or older. Those are not restricted.
type HostAccess string

// The values of [Job.HostAccess].
const (
	HostAccessApproved   HostAccess = "approved"   // an operator submitted the job
	HostAccessRestricted HostAccess = "restricted" // the options need allow_privileged on the node
)

// AttributeHostAccess marks nodes that enforce [HostAccessRestricted].
const AttributeHostAccess = "cluster.host_access"

// AttributePrivileged follows "driver.NAME.", and is "true" if the plugin has allow_privileged.
const AttributePrivileged = "privileged.enabled"

// AllowsPrivileged reports whether the node lets any task of the driver control the host.
func (n *Node) AllowsPrivileged(driver string) bool {
	return nodeDriver{node: n, name: n.actualDriver(driver)}.attribute(AttributePrivileged) == "true"
}
