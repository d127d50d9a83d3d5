// This file implements the variable NOMAD_ALLOC_IP.

package cluster

import (
	"slices"
	"strings"
)

// ownAddress returns the allocation's address in its own network, or else the node's. It returns "" while
// that is unknown. n can be nil.
func (a *Allocation) ownAddress(n *Node) string {
	switch g := a.Group(); {
	case g != nil && g.networkMode() == NetworkNone:
		return "127.0.0.1"
	case g != nil && g.OwnNetwork():
		return a.NetworkStatus.Main()
	case n != nil:
		return n.Address()
	}
	return ""
}

// usesAllocIP reports whether the task's variables, options or templates refer to NOMAD_ALLOC_IP.
func (t *Task) usesAllocIP() (uses bool) {
	inspect := func(text string) {
		for _, name := range []string{"NOMAD_ALLOC_IP", "CLUSTER_ALLOC_IP"} {
			if _, isOwn := t.Env[name]; !isOwn && mentionsVariable(text, name) {
				uses = true
			}
		}
	}
	for _, value := range t.Env {
		inspect(value)
	}
	for _, value := range t.Config {
		eachText(value, inspect)
	}
	for i := range t.Templates {
		inspect(t.Templates[i].EmbeddedTmpl)
	}
	return uses || slices.ContainsFunc(t.Services, Service.usesAllocIP)
}

func (s Service) usesAllocIP() bool {
	return slices.ContainsFunc(slices.Concat(s.Tags, []string{s.Address}), func(text string) bool {
		return strings.Contains(text, "${NOMAD_ALLOC_IP}") || strings.Contains(text, "${CLUSTER_ALLOC_IP}")
	})
}

// mentionsVariable reports whether the text has the name, other than as the start of a longer one.
func mentionsVariable(text, name string) bool {
	for {
		_, after, found := strings.Cut(text, name)
		if !found || after == "" || !isWordChar(rune(after[0])) {
			return found
		}
		text = after
	}
}
