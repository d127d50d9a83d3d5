// Package events implements the event stream apart from its HTTP handler: it converts state changes
// to events, filters and encodes them, and resumes a stream on another server after a failure.
package events

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// Event is one event, shared by all subscribers and encoded on first use. It must not be modified.
type Event struct {
	Topic      string
	Resource   acl.Resource   // what the event is about
	Capability api.Capability // required on Resource to read the event
	Global     bool           // belongs to no namespace
	Collected  bool           // reports garbage collection; sent only on request

	kind, key  string
	filterKeys []string // further keys that filters match
	index      uint64
	payload    any // the value of the payload's topic field, or a func() any that builds it
	deleted    bool

	once    sync.Once
	encoded []byte // set by Encode
	err     error
}

// Lookup locates the objects whose representation in the state is defined by package web.
type Lookup struct {
	// NodePool returns the node pool with the given name, or nil.
	NodePool func(sn *state.Snapshot, name string) *cluster.NodePool
	// CertificateKeyPrefix prefixes the state keys of ingress certificate records.
	CertificateKeyPrefix string
}

// batchEvents returns the events of a batch, one per changed object. Data that the batch lacks
// comes from the snapshot, which may be newer.
func (l Lookup) batchEvents(batch *state.EventBatch, sn *state.Snapshot) []*Event {
	if batch.Missed != "" {
		return []*Event{{Topic: api.TopicStream, kind: "EventsMissing", index: batch.Index, Capability: api.NeedsNothing, Global: true, payload: api.Missed{Until: batch.Index, Reason: batch.Missed}}}
	}
	var all []*Event
	for _, c := range coalesceChanges(batch.Changes) {
		e := l.changeEvent(batch, c, sn)
		if e == nil {
			continue
		}
		e.index = batch.Index
		all = append(all, e)
		if a, ok := c.Object.(*cluster.Allocation); ok {
			all = append(all, serviceEvents(batch, a, c, sn)...)
		}
	}
	return all
}

// coalesceChanges keeps one change per object, with its final value and its value before the first
// change.
func coalesceChanges(changes []state.Change) []state.Change {
	if len(changes) < 2 {
		return changes
	}
	type key struct {
		kind byte
		id   cluster.ID
		name cluster.JobKey
	}
	at := make(map[key]int, len(changes))
	all := make([]state.Change, 0, len(changes))
	for _, c := range changes {
		var k key
		switch o := c.Object.(type) {
		case *cluster.Job:
			k = key{kind: 'j', name: o.Key()}
		case *cluster.Allocation:
			k = key{kind: 'a', id: o.ID}
		case *cluster.Evaluation:
			k = key{kind: 'e', id: o.ID}
		case *cluster.Deployment:
			k = key{kind: 'd', id: o.ID}
		case *cluster.Node:
			k = key{kind: 'n', id: o.ID}
		case *cluster.Volume:
			k = key{kind: 'v', id: o.ID}
		case *cluster.Namespace:
			k = key{kind: 's', name: cluster.JobKey{ID: o.Name}}
		case state.ChangedMetaKey:
			k = key{kind: 'f', name: cluster.JobKey{ID: string(o)}}
		}
		if i, known := at[k]; known {
			c.Before = all[i].Before
			all[i] = c
			continue
		}
		at[k] = len(all)
		all = append(all, c)
	}
	return all
}

// changeEvent returns the event for a change, or nil if the change is not published.
func (l Lookup) changeEvent(batch *state.EventBatch, c state.Change, sn *state.Snapshot) *Event {
	switch o := c.Object.(type) {
	case *cluster.Job:
		return jobEvent(batch, c, o)
	case *cluster.Evaluation:
		e := &Event{Topic: api.TopicEvaluation, kind: "EvaluationUpdated", key: o.ID.String(), filterKeys: jobFilterKeys(o.JobID, o.DeploymentID), Capability: api.ReadJob,
			Resource: acl.Resource{Namespace: o.Namespace, Job: o.JobID}, payload: o, Collected: c.Gone}
		if c.Gone {
			e.kind = "EvaluationForgotten"
		}
		return e
	case *cluster.Allocation:
		e := &Event{Topic: api.TopicAllocation, kind: allocEventType(c), key: o.ID.String(), filterKeys: jobFilterKeys(o.Job.ID, o.DeploymentID), Capability: api.ReadJob, Resource: allocResource(o), Collected: c.Gone}
		node := sn.Node(o.NodeID)
		e.payload = func() any { // lazily, because most subscribers filter out most allocations
			view := api.AllocViewOf(o, node)
			view.Job = nil
			return view
		}
		return e
	case *cluster.Deployment:
		return &Event{Topic: api.TopicDeployment, kind: deploymentEventType(c, o), key: o.ID.String(), filterKeys: []string{o.JobID}, Capability: api.ReadJob,
			Resource: acl.Resource{Namespace: o.Namespace, Job: o.JobID}, payload: api.DeploymentView{Deployment: o}, Collected: c.Gone}
	case *cluster.Node:
		return &Event{Topic: api.TopicNode, kind: nodeEventType(c), key: o.ID.String(), Capability: api.ReadNode, Resource: acl.Resource{Node: o.ID}, Global: true, payload: api.ViewOf(o)}
	case *cluster.Namespace:
		return &Event{Topic: api.TopicNamespace, kind: upsertOrDeleteType("Namespace", c), key: o.Name, Capability: api.ReadNamespace, Resource: acl.Resource{Namespace: o.Name}, payload: o}
	case *cluster.Volume:
		e := &Event{Topic: api.TopicVolume, kind: "HostVolumeRegistered", key: o.ID.String(), filterKeys: []string{o.Name}, Capability: api.ReadVolume, Resource: acl.Resource{Namespace: o.Namespace}, payload: o}
		if c.Gone {
			e.kind = "HostVolumeDeleted"
		}
		return e
	case state.ChangedMetaKey:
		return l.metaEvent(batch, c, o, sn)
	}
	return nil
}

// jobFilterKeys returns the job ID, and the deployment ID if there is one.
func jobFilterKeys(job string, deployment cluster.ID) []string {
	if deployment.IsZero() {
		return []string{job}
	}
	return []string{job, deployment.String()}
}

func upsertOrDeleteType(what string, c state.Change) string {
	if c.Gone {
		return what + "Deleted"
	}
	return what + "Upserted"
}

func jobEvent(batch *state.EventBatch, c state.Change, job *cluster.Job) *Event {
	e := &Event{Topic: api.TopicJob, kind: "JobUpdated", key: job.ID, Capability: api.ReadJob, Resource: acl.Resource{Namespace: job.Namespace, Job: job.ID}, payload: job, deleted: c.Gone}
	if job.ParentID != "" {
		e.filterKeys = []string{job.ParentID}
	}
	switch {
	case c.Gone, job.JobModifyIndex == batch.Index && job.Stop:
		e.kind = "JobDeregistered"
	case job.JobModifyIndex == batch.Index:
		e.kind = "JobRegistered"
	}
	return e
}

func allocEventType(c state.Change) string {
	switch {
	case c.Gone:
		return "AllocationForgotten"
	case c.By == state.KindCommitPlan:
		return "PlanResult"
	case c.By == state.KindReportAllocs:
		return "AllocationUpdated"
	}
	return "AllocationUpdateDesiredStatus"
}

func deploymentEventType(c state.Change, d *cluster.Deployment) string {
	switch {
	case c.Gone:
		return "DeploymentForgotten"
	case c.By == state.KindCommitPlan:
		return "PlanResult"
	case c.By == state.KindReportAllocs:
		return "DeploymentAllocHealth"
	case c.By == state.KindUpdateDeployment:
		for _, g := range d.TaskGroups {
			if g.Promoted && d.Status == cluster.DeploymentRunning {
				return "DeploymentPromotion"
			}
		}
	}
	return "DeploymentStatusUpdate"
}

func nodeEventType(c state.Change) string {
	switch {
	case c.Gone:
		return "NodeDeregistration"
	case c.By == state.KindRegisterNode:
		return "NodeRegistration"
	case c.By == state.KindDrainNode, c.By == state.KindEndDrain:
		return "NodeDrain"
	case c.By == state.KindNodeEligibility:
		return "NodeEligibility"
	}
	return "NodeStreamEvent"
}

// serviceEvents returns the service registration events that an allocation change causes.
func serviceEvents(batch *state.EventBatch, a *cluster.Allocation, c state.Change, sn *state.Snapshot) []*Event {
	old := c.Before
	if c.Gone || old == nil && a.Registered() == 0 || old != nil && old.Registered() == a.Registered() && old.Passing == a.Passing && old.Job == a.Job && old.NetworkStatus == a.NetworkStatus && old.Canary() == a.Canary() {
		return nil
	}
	node := sn.Node(a.NodeID)
	var before []cluster.ServiceRegistration
	if old != nil {
		before = cluster.Registrations(old, node)
	}
	after := cluster.Registrations(a, node)
	same := func(x *cluster.ServiceRegistration) func(cluster.ServiceRegistration) bool {
		return func(y cluster.ServiceRegistration) bool { return x.ID == y.ID }
	}
	var all []*Event
	add := func(kind string, r *cluster.ServiceRegistration) {
		all = append(all, &Event{Topic: api.TopicService, kind: kind, key: r.ID, filterKeys: []string{r.JobID, r.ServiceName}, index: batch.Index, Capability: api.ReadJob, Resource: allocResource(a), payload: r})
	}
	for i := range before {
		if !slices.ContainsFunc(after, same(&before[i])) {
			add("ServiceDeregistration", &before[i])
		}
	}
	for i := range after {
		was := slices.IndexFunc(before, same(&after[i]))
		if was >= 0 && sameRegistration(&before[was], &after[i]) {
			continue
		}
		add("ServiceRegistration", &after[i])
	}
	return all
}

// sameRegistration reports whether two versions of a registration are equal for its consumers.
func sameRegistration(a, b *cluster.ServiceRegistration) bool {
	return a.Passing == b.Passing && a.Address == b.Address && a.Port == b.Port && slices.Equal(a.Tags, b.Tags) &&
		maps.Equal(a.Meta, b.Meta) && reflect.DeepEqual(a.Weights, b.Weights)
}

// metaEvent returns the event for an object stored under a metadata key, or nil. Events for
// variables and ACL objects identify the object but omit its content.
func (l Lookup) metaEvent(batch *state.EventBatch, c state.Change, metaKey state.ChangedMetaKey, sn *state.Snapshot) *Event {
	if name, ok := metaKey.NodePool(); ok {
		pool := l.NodePool(sn, name)
		if pool == nil {
			pool = &cluster.NodePool{Name: name, ModifyIndex: batch.Index}
		}
		return &Event{Topic: api.TopicNodePool, kind: upsertOrDeleteType(api.TopicNodePool, c), key: name, Capability: api.ReadNodePool, Resource: acl.Resource{Pool: name}, Global: true, payload: api.NodePoolView{NodePool: pool}}
	}
	if namespace, path, ok := vars.Named(metaKey); ok {
		e := &Event{Topic: api.TopicVariable, kind: "VariableUpdated", key: path, Capability: api.ListVariables, Resource: acl.Resource{Namespace: namespace, Variable: path},
			payload: cluster.Variable{Namespace: namespace, Path: path, ModifyIndex: batch.Index, ModifyTime: batch.At}}
		if c.Gone {
			e.kind = "VariableDeleted"
		}
		return e
	}
	if name, ok := strings.CutPrefix(string(metaKey), l.CertificateKeyPrefix+cluster.CertificateNameKey); ok {
		return certificateEvent(name, c.Values)
	}
	kind, id := acl.Named(metaKey)
	topic := [...]string{acl.KindToken: api.TopicACLToken, acl.KindPolicy: api.TopicACLPolicy, acl.KindRole: api.TopicACLRole, acl.KindAuthMethod: api.TopicACLMethod, acl.KindBindingRule: api.TopicBindingRule}[kind]
	if topic == "" {
		return nil
	}
	field := map[acl.ObjectKind]string{acl.KindToken: "AccessorID", acl.KindRole: "ID", acl.KindBindingRule: "ID"}[kind]
	field = cmp.Or(field, "Name")
	return &Event{Topic: topic, kind: upsertOrDeleteType(topic, c), key: id, Capability: api.ManageAccess, Global: true, payload: map[string]any{field: id, "ModifyIndex": batch.Index}}
}

// certificateEvent returns the event for an issued, renewed or failed certificate. Other changes to
// the record return nil.
func certificateEvent(name string, v *state.Values) *Event {
	was, is := certificateStatus(v.Was), certificateStatus(v.Is)
	e := &Event{Topic: api.TopicCertificate, key: name, Capability: api.ReadNode, Global: true, payload: is}
	switch {
	case is.Trouble != "" && (is.Trouble != was.Trouble || !is.Next.Equal(was.Next)):
		e.kind = api.CertificateFailed
	case is.Ends.IsZero() || is.Ends.Equal(was.Ends):
		return nil
	case was.Ends.IsZero():
		e.kind = api.CertificateIssued
	default:
		e.kind = api.CertificateRenewed
	}
	return e
}

// certificateStatus returns the public status in a certificate record, or the zero value.
func certificateStatus(value []byte) (s cluster.CertificateStatus) {
	text, _, _ := bytes.Cut(value, []byte("\n"))
	var fact cluster.CertificateFact
	if json.Unmarshal(text, &fact) == nil && !fact.Idle && len(fact.Status) > 0 {
		s = fact.Status[0]
	}
	return s
}

// Encode returns the event as JSON. The result is cached and must not be modified.
func (e *Event) Encode() ([]byte, error) {
	e.once.Do(func() {
		field, object := e.Topic, e.payload
		if e.Topic == api.TopicVolume {
			field = "Volume"
		}
		if make, later := object.(func() any); later {
			object = make()
		}
		payload := map[string]any{field: object}
		if e.deleted {
			payload["Deleted"] = true
		}
		var b bytes.Buffer
		encoder := json.NewEncoder(&b)
		encoder.SetEscapeHTML(false)
		namespace := e.Resource.Namespace
		if e.Topic == api.TopicNamespace {
			namespace = ""
		}
		e.err = encoder.Encode(struct {
			Topic, Type, Key, Namespace string
			FilterKeys                  []string
			Index                       uint64
			Payload                     map[string]any
		}{e.Topic, e.kind, e.key, namespace, e.filterKeys, e.index, payload})
		e.encoded, e.payload = bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
	})
	return e.encoded, e.err
}

func allocResource(a *cluster.Allocation) acl.Resource {
	return acl.Resource{Namespace: a.Namespace(), Job: a.Job.ID, Node: a.NodeID}
}
