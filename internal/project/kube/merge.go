// This file decides how manifests change the stored objects of a namespace.

package kube

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// Action is what happens to an object, in the words of kubectl.
type Action string

// The actions.
const (
	Created    Action = "created"
	Configured Action = "configured"
	Unchanged  Action = "unchanged"
	Pruned     Action = "pruned"
	Deleted    Action = "deleted"
	Scaled     Action = "scaled"
	Restarted  Action = "restarted"
	RolledBack Action = "rolled back"
)

// Change is what happens to one object.
type Change struct {
	Action   Action
	Old, New *Object // nil if it is created, or removed
	// KeptKeys are those of a chart's Secret whose stored values differ from the rendered ones, and stay.
	KeptKeys []string
}

// Object returns the new object, or else the old one.
func (c Change) Object() *Object { return cmp.Or(c.New, c.Old) }

// MergeOptions are the choices of a user who applies manifests.
type MergeOptions struct {
	Project string // of new objects
	// OwnProject refuses objects that another project has. Otherwise they are updated, and stay there.
	OwnProject bool
	Origin     string
	Prune      bool // remove the project's other objects
	HasData    bool // the namespace has volumes; see Object.UnlocksData
	Accept     bool // see State.Accepted
	// ReplaceSecrets names the Secrets of charts that get their rendered values; "*" means all.
	ReplaceSecrets []string

	Gateways        []*Object         // the stored ones of other namespaces
	NamespaceLabels map[string]string // of this namespace
}

// Merged is the content of a namespace after manifests were applied.
type Merged struct {
	Objects  []*Object // sorted
	Changes  []Change  // for the applied and pruned objects, and the routes of applied Gateways; sorted
	Problems []Problem
}

// Merge adds applied objects to the stored ones. It modifies neither.
func Merge(stored, applied []*Object, options MergeOptions) Merged {
	var m Merged
	all := map[Ref]*Object{}
	for _, o := range stored {
		all[o.Ref] = o
	}
	for _, given := range applied {
		change := m.apply(all[given.Ref], *given, options)
		all[given.Ref], m.Changes = change.New, append(m.Changes, change)
	}
	for _, o := range stored {
		switch {
		case !options.Prune || all[o.Ref] != o || o.Project != options.Project || o.IsKept():
		case o.UnlocksData(options.HasData):
			m.Problems = append(m.Problems, Problem{Key: o.Ref.String(),
				Text: "it is not pruned, because the data in a volume may need its passwords: delete it by name"})
		default:
			delete(all, o.Ref)
			m.Changes = append(m.Changes, Change{Action: Pruned, Old: o})
		}
	}
	m.Objects = slices.Collect(maps.Values(all))
	Sort(m.Objects)
	m.attachRoutes(options)
	lists.Sort(m.Changes, func(a, b Change) int { return a.Object().Compare(b.Object().Ref) })
	m.noteExternalData()
	m.warnOfDiscardedValues(applied)
	assignJobIDs(m.Objects, stored)
	m.scheduleHooks()
	return m
}

// IsKept reports whether the object outlasts its project, unless it is deleted by name.
func (o *Object) IsKept() bool {
	return o.Kind == Namespace || o.annotation("helm.sh/resource-policy") == "keep"
}

// UnlocksData reports whether the object is a chart's Secret whose passwords data may need. The next rendering
// has other ones. dataStays means that the namespace keeps other data than that of State.ExternalData.
func (o *Object) UnlocksData(dataStays bool) bool {
	return o.Kind == Secret && o.IsFromChart() && (dataStays || o.ExternalData)
}

// sharedKinds can be in the manifests of several projects. Such an object stays with the first.
var sharedKinds = []Kind{Namespace, Gateway, LimitRange, RuntimeClass}

func (m *Merged) apply(old *Object, o Object, options MergeOptions) Change {
	change := Change{Action: Created, Old: old, New: &o}
	o.Project, o.Chart = options.Project, o.IsFromChart()
	if old != nil {
		rendered := o.Chart
		o.State = old.State
		o.Chart = o.Chart || rendered
		if o.Project = cmp.Or(old.Project, options.Project); options.OwnProject && o.Project != options.Project && !slices.Contains(sharedKinds, o.Kind) {
			m.Problems = append(m.Problems, Problem{Severity: Invalid, Position: o.Position(o.Root.Line), Key: o.Ref.String(),
				Text: fmt.Sprintf("it belongs to project %q, and a namespace has one object of each name: to change it, pass -p %[1]s; "+
					"for a second copy, use another namespace, as with -n %s", old.Project, options.Project)})
		}
		if o.Kind == Secret && rendered && !slices.Contains(options.ReplaceSecrets, o.Name) && !slices.Contains(options.ReplaceSecrets, "*") {
			o.Root = o.Root.Clone()
			change.KeptKeys = keepValues(o.Root, old.Root)
		}
		if old.isImmutable() && !(o.isImmutable() && sameData(o.Root, old.Root)) {
			m.Problems = append(m.Problems, Problem{Severity: Invalid, Position: o.Position(o.Root.Line), Key: o.Ref.String(), Text: fmt.Sprintf(
				"it is immutable, so its data and that setting cannot change: give the new version another name, or first run `cluster kube delete%s %s`",
				(&Source{Namespace: o.Namespace}).namespaceFlag(), o.Ref)})
		}
		if change.Action = Unchanged; !o.SameContent(old) {
			change.Action, o.Accepted, o.Started = Configured, false, false
		}
	}
	o.Accepted = o.Accepted || options.Accept
	o.Origin = cmp.Or(options.Origin, o.Origin)
	return change
}

// noteExternalData sets State.ExternalData of the applied Secrets.
func (m *Merged) noteExternalData() {
	exists := slices.ContainsFunc(m.Objects, (*Object).HasExternalData)
	for _, c := range m.Changes {
		if c.New != nil && c.New.UnlocksData(exists) {
			c.New.ExternalData = true
		}
	}
}

// keepValues gives a Secret the stored values of its keys, and returns the keys in which they differ.
// Many charts generate new passwords each time that they are rendered.
func keepValues(secret, stored *manifest.Node) (kept []string) {
	values := stored.Strings("data")
	for _, item := range secret.All("data") {
		if value, exists := values[item.Key]; exists && value != item.Text && value != "" {
			item.Type, item.Text, kept = manifest.String, value, append(kept, item.Key)
		}
	}
	slices.Sort(kept)
	return kept
}

// warnOfDiscardedValues finds new Secret values, such as URLs, that contain a password which is not stored.
func (m *Merged) warnOfDiscardedValues(rendered []*Object) {
	const minLength, maxCompared = 8, 100
	decode := func(value string) string {
		decoded, _ := base64.StdEncoding.DecodeString(value) // the translation reports an error
		return string(decoded)
	}
	discarded := map[string]string{} // the names of the values, by value
	for _, c := range m.Changes {
		for _, key := range c.KeptKeys[:min(len(c.KeptKeys), maxCompared)] {
			o := rendered[slices.IndexFunc(rendered, func(o *Object) bool { return o.Ref == c.New.Ref })]
			if value := decode(o.Root.Str("data", key)); len(value) >= minLength && len(discarded) < maxCompared {
				discarded[value] = key + " of " + o.Ref.String()
			}
		}
	}
	for _, c := range m.Changes {
		if c.New == nil || c.New.Kind != Secret || c.Action == Unchanged {
			continue
		}
		for _, item := range c.New.Root.All("data") {
			for _, value := range slices.Sorted(maps.Keys(discarded)) {
				if strings.Contains(decode(item.Text), value) {
					m.Problems = append(m.Problems, Problem{Position: c.New.Position(item.Line), Key: c.New.Ref.String(), Text: fmt.Sprintf(
						"%s contains the rendered %s, but the stored one is kept: pass the stored value to the chart, and apply with --replace-secret %s", item.Key, discarded[value], c.New.Name)})
				}
			}
		}
	}
}

// assignJobIDs gives each new workload its name as the ID, or else the name and the kind.
func assignJobIDs(objects, stored []*Object) {
	taken := map[string]bool{}
	for _, o := range stored {
		taken[o.JobID] = true
	}
	for _, o := range objects {
		if o.Kind.IsWorkload() && o.JobID == "" {
			for n := 0; o.JobID == "" || taken[o.JobID]; n++ {
				o.JobID = JobID(o.Ref, n)
			}
			taken[o.JobID] = true
		}
	}
}

// JobID returns the ID that a new workload's job gets if other workloads have the first n choices.
func JobID(workload Ref, n int) string {
	const maxLength = 63
	if n == 0 {
		return shorten(workload.Name, maxLength)
	}
	return shorten(workload.Name+"-"+workload.Kind.Lower()+strings.TrimPrefix(strconv.Itoa(n), "1"), maxLength)
}

// scheduleHooks takes manifests for an installation if none of their workloads but hooks is stored. An upgrade runs its
// hooks only if it changes something.
func (m *Merged) scheduleHooks() {
	var applied []*Object
	install, changed := true, false
	for _, c := range m.Changes {
		if c.New != nil {
			applied = append(applied, c.New)
		}
		install, changed = install && (c.Old == nil || !c.Old.Kind.IsWorkload() || c.Old.IsHook()), changed || c.Action != Unchanged
	}
	if changed {
		scheduleHooks(applied, install)
	}
}
