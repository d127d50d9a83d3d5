// This file rewords audit log entries for display.

package cluster

// DisplayAction returns the action as the CLI and the web UI show it, and the object that follows it.
// The stored values never change.
func (e AuditEntry) DisplayAction() (action, object string) {
	action, object = e.Action, e.Object
	switch action {
	case "make cluster":
		switch object {
		case "closed":
			return "enable authentication", ""
		case "open":
			return "disable authentication", ""
		}
		action = "configure authentication"
	case "mark version of job":
		action = "set stability of job"
	case "launch job":
		action = "force periodic job"
	case "set health in deployment":
		action = "set allocation health in deployment"
	case "forget allocation":
		action = "garbage collect allocation"
	case "forget allocations of node":
		action = "garbage collect node"
	case "write meta of node":
		action = "write metadata of node"
	case "write rule of services":
		action = "write network policy rule"
	case "delete rule of services":
		action = "delete network policy rule"
	case "rotate key of variables":
		action = "rotate root key"
	case "delete key of variables":
		action = "delete root key"
	case "delete claim on volume":
		action = "delete volume claim"
	case "count summaries anew":
		action = "reconcile job summaries"
	case "collect garbage":
		action = "run garbage collection"
	case "make join token":
		action = "create join token"
	case "restore the authority's key":
		action = "restore CA key"
	case "make first token":
		action = "bootstrap ACLs"
	case "make token":
		action = "create token"
	case "make one-time token":
		action = "create one-time token"
	case "sign in":
		action = "log in"
	case "send program to node":
		action = "upload binary to node"
	case "install program on node":
		action = "install binary on node"
	}
	return action, object
}
