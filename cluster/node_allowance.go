// This file reads what a node allows the containers of a namespace, beyond its configuration.

package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// AttributeAllowance is followed by a namespace. It has what `cluster node allow` has allowed that
// namespace on the node, as JSON.
const AttributeAllowance = "cluster.allowance."

// CheckAllowable returns a CodeRejected error if the node's configuration or version rules out a
// permission, given in the form "KIND=VALUE".
func (n *Node) CheckAllowable(permission string) error {
	p, err := containerpolicy.ParsePermission(permission)
	d := nodeDriver{node: n, name: "docker"}
	switch allowed, _ := n.AllowedCaps(d.name); {
	case err != nil:
		return Errorf(CodeInvalid, "%w", err)
	case d.attribute(AttributeAllowable) == "":
		return Errorf(CodeRejected, "it has no container runtime, or its agent is too old: see `cluster node status %s`", ShellWord(n.Name))
	case d.mayAllow(p.Kind), p.Kind == containerpolicy.Capability && len(containerpolicy.MissingCaps(allowed, []string{p.Value})) == 0:
		return nil
	}
	return Errorf(CodeRejected, `its configuration rules out %s: change or remove %s in its plugin "docker" config`, p, p.Kind.Setting())
}

// AllowCommand returns the command that allows a namespace what a ProblemAllowance has as its subject.
func AllowCommand(namespace, allowance string) string {
	return fmt.Sprintf("cluster node allow -namespace %s %s", ShellWord(namespace), containerpolicy.DecodeAllowance(allowance).Flags(ShellWord))
}

// mayAllow reports whether the node's configuration leaves permissions of the kind to allowances.
func (d nodeDriver) mayAllow(kind containerpolicy.Kind) bool {
	return slices.Contains(strings.Split(d.attribute(AttributeAllowable), ","), kind.Setting())
}

// allows reports whether the allowance of the task's namespace has the permission.
func (d nodeDriver) allows(p containerpolicy.Permission) bool {
	text := d.node.Attributes[AttributeAllowance+d.namespace]
	return text != "" && d.mayAllow(p.Kind) && containerpolicy.DecodeAllowance(text).Covers(p)
}

// unlessAllowed returns the problem, which may be none, unless the namespace has the permission.
func (d nodeDriver) unlessAllowed(p containerpolicy.Permission, problem optionProblem) optionProblem {
	if problem == (optionProblem{}) || d.allows(p) {
		return optionProblem{}
	}
	if _, err := containerpolicy.ParsePermission(p.String()); err == nil && d.mayAllow(p.Kind) {
		problem.permission = p.String()
	}
	return problem
}
