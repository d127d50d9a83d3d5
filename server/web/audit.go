// This file implements the audit log of users' writes.

package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// auditActions names each write in the audit log. Every write route for users must be listed; ""
// means that it is not audited.
var auditActions = map[api.Route]string{
	api.JobsRegister: "register job", api.JobRegister: "register job", api.JobPlan: "", api.JobDeregister: "stop job", api.JobEvaluate: "evaluate job", api.JobRebalance: "rebalance job",
	api.JobRevert: "revert job", api.JobStable: "mark version of job", api.JobTag: "tag version of job", api.JobUntag: "untag version of job", api.JobScale: "scale job",
	api.JobDispatch: "dispatch job", api.JobDispatchPayload: "dispatch job", api.JobPeriodicForce: "launch job",
	api.DeployPromote: "promote deployment", api.DeployFail: "fail deployment", api.DeployPause: "pause deployment", api.DeployUnblock: "unblock deployment",
	api.EvalsDelete:  "delete evaluations",
	api.DeployHealth: "set health in deployment",
	api.AllocStop:    "stop allocation", api.AllocRestart: "restart allocation", api.AllocSignal: "signal allocation", api.AllocGC: "forget allocation",
	api.AllocCommandAs: "run command as another user in allocation", api.AllocCopyFrom: "copy files from allocation", api.AllocCopyTo: "copy files to allocation",
	api.AllocFreeze: "pause or resume task of allocation",
	api.AllocAttach: "attach to allocation", api.AllocCommand: "run command in allocation", api.JobAction: "run action of job", api.AllocPortForward: "forward port",
	api.NodeDrain: "drain node", api.NodeEvaluate: "evaluate node", api.NodePurge: "purge node", api.NodeEligibility: "set eligibility of node", api.NodeGC: "forget allocations of node",
	api.NodeMetaApply: "write meta of node",
	api.NodeAllow:     "allow on node", api.NodeDisallow: "disallow on node",
	api.NamespaceCreate: "write namespace", api.NamespaceWrite: "write namespace", api.NamespaceDelete: "delete namespace",
	api.NodePoolCreate: "write node pool", api.NodePoolWrite: "write node pool", api.NodePoolDelete: "delete node pool",
	api.AutoscalingWrite: "write autoscaling",
	api.SchedulerWrite:   "write scheduler configuration", api.NetworkWrite: "write address range",
	api.CertificateRenew: "renew certificate",
	api.ChannelWrite:     "write notification channel", api.ChannelDelete: "delete notification channel", api.ChannelTest: "test notification channel",
	api.ServiceDelete:      "delete service registration",
	api.IngressRoutesCheck: "", api.IngressHandover: "hand over host name",
	api.ServiceRuleWrite: "write rule of services", api.ServiceRuleDelete: "delete rule of services",
	api.VariableWrite: "write variable", api.VariableDelete: "delete variable",
	api.RootKeyRotate: "rotate key of variables", api.RootKeyDelete: "delete key of variables",
	api.ReplicatedVolumeCreate: "create volume",

	api.VolumeCreate: "create volume", api.VolumePut: "create volume", api.VolumeRegister: "register volume", api.VolumeDelete: "delete volume", api.VolumeClaimDelete: "delete claim on volume",
	api.QuotaCreate: "write quota", api.QuotaWrite: "write quota", api.QuotaDelete: "delete quota",
	api.SystemRecount: "count summaries anew", api.SystemGC: "collect garbage",
	api.JoinTokenMake: "make join token", api.TrustedRemove: "remove member", api.KeyringRotate: "rotate gossip key",
	api.GossipKeyInstall: "install gossip key", api.GossipKeyUse: "use gossip key", api.GossipKeyRemove: "remove gossip key",
	api.AgentForceLeave: "force server to leave", api.AutopilotConfigWrite: "configure autopilot",
	api.SnapshotRestore: "restore backup", api.SnapshotKey: "restore the authority's key", api.SnapshotNote: "", api.RaftPeerRemove: "remove server", api.RaftTransfer: "transfer leadership",
	api.ACLBootstrap: "make first token", api.ACLTokenCreate: "make token", api.ACLTokenWrite: "write token", api.ACLTokenDelete: "delete token",
	api.ACLOneTimeCreate: "make one-time token", api.ACLOneTimeTrade: "use one-time token",
	api.ACLPolicyWrite: "write policy", api.ACLPolicyDelete: "delete policy", api.ACLRoleCreate: "write role", api.ACLRoleWrite: "write role", api.ACLRoleDelete: "delete role",
	api.ACLMethodCreate: "write auth method", api.ACLMethodWrite: "write auth method", api.ACLMethodDelete: "delete auth method",
	api.ACLRuleCreate: "write binding rule", api.ACLRuleWrite: "write binding rule", api.ACLRuleDelete: "delete binding rule",
	api.ACLLogin: "sign in", api.ACLAuthURL: "", api.ACLCompleteAuth: "sign in",
	api.AccessWrite:     "make cluster", // the object is "closed" or "open"
	api.VolumeDataWrite: "restore volume", api.VolumeFilesWrite: "copy files to volume", api.VolumeMove: "move volume", api.VolumeNote: "",
	api.VolumeFilesPatch: "change files in volume", api.VolumeFilesList: "",
	api.VolumePromote: "promote replica of volume", api.VolumeRebuild: "rebuild replica of volume", api.VolumeCompare: "compare replicas of volume",
	api.AnonymousVolumeDelete: "delete anonymous volume",
	api.VolumeReplace:         "replace lost volume", api.VolumeCopyDelete: "delete old copy of volume", api.VolumeCopyAdopt: "adopt old copy of volume",
	api.StoredBackupCreate: "back up volume", api.StoredBackupRestore: "restore volume", api.VolumeRecover: "restore volume",
	api.ClassVolumeCreate: "create volume", api.ShareRegister: "register volume", api.VolumeRelease: "release claim on volume", api.VolumeClassMove: "move volume",
	api.StorageClassWrite: "write storage class", api.StorageClassDelete: "delete storage class", api.StorageClassTest: "", api.VolumeCheck: "",
	api.StorageClassDefault: "set default storage class",
	api.DestinationWrite:    "write backup destination", api.DestinationDelete: "delete backup destination", api.DestinationTest: "",
	api.BackupPolicyWrite: "write backup policy", api.SnapshotPolicyWrite: "write snapshot policy", api.VolumePolicyWrite: "write backup policy of volume",
	api.ImagePush: "push image", api.ImageDelete: "remove image", api.ImagePartWrite: "", api.ImagePrune: "prune images",
	api.ImageBuildCreate: "build image", api.ImageBuildDelete: "remove build of image",
	api.ProjectWrite: "write project", api.ProjectDelete: "delete project", api.ProjectPause: "pause project", api.ProjectResume: "resume project",
	api.ProjectRunCreate: "deploy project", api.ProjectRunCancel: "cancel run of project",
	api.ProjectCheck: "", api.ProjectWebhook: "", api.ProjectRevisionCreate: "", api.ProjectRunReport: "",
	api.ProgramWrite: "send program to node", api.ProgramInstall: "install program on node",
}

// newAuditEntry returns the audit entry for a user's request, or nil if the request is not audited.
func (h *apiHandler) newAuditEntry(r *request) *cluster.AuditEntry {
	action := auditActions[r.route]
	if action == "" || !r.caller.Node.IsZero() {
		return nil
	}
	entry := &cluster.AuditEntry{Who: "unknown caller", Action: action, Object: r.arg}
	if p, err := h.authenticate(h.Core.Snapshot(), r.caller); err == nil {
		entry.Who = p.name
		if p.token != nil {
			entry.Accessor = p.token.AccessorID
		}
	}
	if !r.caller.Via.IsZero() {
		entry.Through = r.caller.Via.String()
	} else if r.caller.Visitor.Standing == Remote {
		entry.Through = r.caller.Visitor.Name
	}
	if !r.route.Global {
		entry.Namespace = r.namespace
	}
	if id := r.query.Get("node_id"); entry.Object == "" {
		entry.Object = id
	}
	if r.subject != (auditSubject{}) {
		entry.Namespace, entry.Object = r.subject.namespace, r.subject.object
	}
	return entry
}

// auditSubject is the namespace and object of an audit entry.
type auditSubject struct{ namespace, object string }

// withAudit runs a write with an audit entry. If the write fails after the entry was committed, it
// adds the error to the entry.
func (h *apiHandler) withAudit(r *request, change func(*request) (writeResult, error)) (writeResult, error) {
	r.audit = h.newAuditEntry(r)
	if r.audit == nil {
		return change(r)
	}
	r.Request = r.WithContext(acl.WithAuditEntry(r.Context(), r.audit))
	done, err := change(r)
	if err != nil && r.audit.Number > 0 && h.Core.Leadership().Trouble == nil { // the entry is in a writable Raft log
		r.audit.Result = firstLine(err.Error())
		if amended, amendErr := acl.AuditCommand(*r.audit); amendErr == nil {
			if _, amendErr := h.Core.Apply(acl.WithAuditEntry(r.Context(), nil), amended); amendErr != nil {
				h.Logger.Warn("cannot correct the audit log; it shows a rejected change as successful", "method", r.Method, "path", r.URL.Path, "err", amendErr)
			}
		}
	}
	return done, err
}

// maxAuditResult limits the error text in an audit entry, in bytes.
const maxAuditResult = 200

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line[:min(len(line), maxAuditResult)]
}

// auditObject sets the audit entry's object, for requests that name it in the body.
func (r *request) auditObject(namespace, object string) {
	if r.audit != nil {
		r.audit.Namespace, r.audit.Object = namespace, object
	}
}

// auditAction overrides the route's action in the audit entry.
func (r *request) auditAction(action string) {
	if r.audit != nil {
		r.audit.Action = action
	}
}

// auditNamedObject sets the audit entry's object to an ID and, if not empty, a name.
func (r *request) auditNamedObject(name, id string) {
	if name != "" {
		id = name + " (" + id + ")"
	}
	r.auditObject("", id)
}

// auditTimeout limits writing the audit entry of a node request.
const auditTimeout = 2 * time.Second

// auditNodeRequest audits a user's request to a node's agent. It writes the entry concurrently, so
// that the request also works without a leader. The returned function waits for that write, and
// adds the failure, if any, from its argument or from the node's response.
func (h *apiHandler) auditNodeRequest(w *responseWriter, r *request) (finish func(error)) {
	entry := h.newAuditEntry(r)
	if entry == nil || !r.targetNode().IsZero() { // the forwarding server has audited it
		return func(error) {}
	}
	if r.route == api.AllocPortForward && h.forwards.covers(entry, time.Now()) {
		return func(error) {}
	}
	send := func(missing string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), auditTimeout)
		defer cancel()
		err := h.sendAuditEntry(ctx, entry)
		if err != nil || entry.Result != "" { // it must not stand for later connections
			h.forwards.forget(entry)
		}
		if err != nil {
			h.Logger.Warn("cannot write to the audit log; it is missing "+missing, "method", r.Method, "path", r.URL.Path, "err", err)
		}
	}
	var first sync.WaitGroup
	first.Go(func() { send("a request to a node") })
	return func(err error) {
		first.Wait()
		switch {
		case w.status >= http.StatusBadRequest:
			entry.Result = cmp.Or(firstLine(string(w.errorBody)), http.StatusText(w.status))
		case err != nil && r.Context().Err() == nil: // a disconnect does not undo the action
			entry.Result = firstLine(err.Error())
		}
		if entry.Result != "" && entry.Number > 0 {
			send("the failure of a request to a node")
		}
	}
}

// sendAuditEntry has the leader commit a standalone audit entry, and fills in the entry's number
// and time.
func (h *apiHandler) sendAuditEntry(ctx context.Context, entry *cluster.AuditEntry) error {
	text, err := json.Marshal(entry)
	if err != nil {
		return err
	}
	own := asServer(context.WithValue(ctx, http.LocalAddrContextKey, nil), h.ID)
	nodeRequest, err := http.NewRequestWithContext(own, api.AuditWrite.Method, api.AuditWrite.Path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	got := newRecorder()
	h.ServeHTTP(got, nodeRequest)
	if got.status >= http.StatusBadRequest {
		return fmt.Errorf("%s", got.body.String())
	}
	return json.Unmarshal(got.body.Bytes(), entry)
}

// writeAuditEntry stores and returns an audit entry from another server. An entry that has a number
// replaces the stored one.
func (h *apiHandler) writeAuditEntry(r *request) (writeResult, error) {
	entry := new(cluster.AuditEntry)
	if err := r.decode("note", entry); err != nil {
		return writeResult{}, err
	}
	var command state.Command = &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID()}
	if entry.Number > 0 {
		amended, err := acl.AuditCommand(*entry)
		if err != nil {
			return writeResult{}, err
		}
		command = amended
	}
	result, err := h.Core.Apply(acl.WithAuditEntry(r.Context(), entry), command)
	return writeResult{entry, result.Index}, err
}

func (h *apiHandler) auditEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{api.AccessLog: {read: listAuditEntries}, api.AuditWrite: {write: h.writeAuditEntry}}
}

func listAuditEntries(r *request, sn *state.Snapshot) (readResult, error) {
	notes := lister[cluster.AuditEntry, *cluster.AuditEntry]{
		cursor: func(n *cluster.AuditEntry) cursor { return cursor{index: n.Number} },
		view:   func(n *cluster.AuditEntry) *cluster.AuditEntry { return n },
		sorted: true,
	}
	return readResult{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		since := slices.Collect(acl.AuditEntries(sn))
		if r.index > 0 { // a blocking query returns only new entries
			since = slices.DeleteFunc(since, func(n *cluster.AuditEntry) bool { return n.Index <= r.index })
		}
		return notes.list(r, slices.Values(since))
	}}, nil
}
