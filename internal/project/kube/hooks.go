// This file decides when Helm's hooks run.

package kube

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/lists"
)

const hookAnnotation = "helm.sh/hook"

// Phase is a value of Helm's hook annotation.
type Phase string

// The phases in which hooks run.
const (
	PreInstall  Phase = "pre-install"
	PostInstall Phase = "post-install"
	PreUpgrade  Phase = "pre-upgrade"
	PostUpgrade Phase = "post-upgrade"
)

// IsPre reports whether the phase precedes the other workloads.
func (p Phase) IsPre() bool { return p == PreInstall || p == PreUpgrade }

func (p Phase) isInstall() bool { return p == PreInstall || p == PostInstall }

func (o *Object) hooks() []string {
	return strings.Fields(strings.ReplaceAll(cmp.Or(o.annotation(hookAnnotation), argoHooks.Replace(o.annotation("argocd.argoproj.io/hook"))), ",", " "))
}

// argoHooks translates the hooks of Argo CD. A Sync hook is an ordinary workload.
var argoHooks = strings.NewReplacer("PreSync", "pre-install,pre-upgrade", "PostSync", "post-install,post-upgrade", "SyncFail", "sync-fail", "Sync", "")

// IsHook reports whether the object is a Job or Pod that Helm runs in a phase. Other objects with the
// annotation are applied like any, so they exist before all hooks.
func (o *Object) IsHook() bool { return (o.Kind == Job || o.Kind == Pod) && len(o.hooks()) > 0 }

func (o *Object) isTest() bool {
	hooks := o.hooks()
	return len(hooks) > 0 && !slices.ContainsFunc(hooks, func(hook string) bool { return !strings.HasPrefix(hook, "test") })
}

func (o *Object) phases() []Phase {
	return lists.Filter([]Phase{PreInstall, PreUpgrade, PostInstall, PostUpgrade}, func(p Phase) bool {
		return slices.Contains(o.hooks(), string(p))
	})
}

// Wave orders the workloads of one phase. It is Argo CD's sync wave, or else a Helm hook's weight.
func (o *Object) Wave() int {
	text := o.annotation("argocd.argoproj.io/sync-wave")
	if text == "" && o.IsHook() {
		text = o.annotation("helm.sh/hook-weight")
	}
	n, _ := strconv.Atoi(strings.TrimSpace(text)) // as in both, an invalid one is 0
	return n
}

// DueHooks returns the hooks that must run before, or else after, the other workloads, in Helm's order.
func DueHooks(objects []*Object, pre bool) []*Object {
	due := lists.Filter(objects, func(o *Object) bool {
		return o.Applied && slices.ContainsFunc(o.Due, func(p Phase) bool { return p.IsPre() == pre })
	})
	lists.SortStable(due, func(a, b *Object) int { return cmp.Or(cmp.Compare(a.Wave(), b.Wave()), cmp.Compare(a.Name, b.Name)) })
	return due
}

// scheduleHooks sets State.Due for an installation or an upgrade.
func scheduleHooks(objects []*Object, install bool) {
	for _, o := range objects {
		for _, p := range o.phases() {
			if o.IsHook() && p.isInstall() == install && !slices.Contains(o.Due, p) {
				o.Due = append(slices.Clone(o.Due), p)
			}
		}
	}
}
