package kube

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// history applies manifests one after another.
type history struct {
	*testing.T
	stored []*Object
}

// apply returns the changes, such as "secret/db unchanged [password]", and the problems.
func (h *history) apply(text string, options MergeOptions) (Merged, string) {
	objects, _ := load(h, text)
	m := Merge(h.stored, objects, options)
	h.stored = nil
	for _, o := range m.Objects {
		stored := *o
		stored.Applied, stored.FromChart = false, false
		h.stored = append(h.stored, &stored)
	}
	var lines []string
	for _, c := range m.Changes {
		lines = append(lines, strings.TrimSuffix(fmt.Sprint(c.Object().Ref, " ", c.Action, " ", c.KeptKeys), " []"))
	}
	for _, p := range m.Problems {
		lines = append(lines, p.Text)
	}
	return m, strings.Join(lines, "; ")
}

func (h *history) expect(text string, options MergeOptions, want string) {
	h.Helper()
	if _, got := h.apply(text, options); got != want {
		h.Errorf("got %q, want %q", got, want)
	}
}

const chartHeader = "# Source: shop/templates/all.yaml\n"

func TestChartKeepsStoredSecretValues(t *testing.T) {
	render := func(data, checksum string) string {
		return chartHeader + obj(Secret, "db", "stringData: {"+data+"}") + strings.Replace(web("", ""), "labels: {app: web}", "annotations: {checksum/secret: "+checksum+"}", 1)
	}
	h := &history{T: t}
	h.expect(render("password: a", "x"), MergeOptions{}, "deployment/web created; secret/db created")
	h.expect(render("password: b", "y"), MergeOptions{}, "deployment/web unchanged; secret/db unchanged [password]")
	h.expect(render("password: c, user: u", "z"), MergeOptions{}, "deployment/web unchanged; secret/db configured [password]")
	if got := h.stored[1].Root.Strings("data"); got["password"] != "YQ==" || got["user"] != "dQ==" {
		t.Errorf("the Secret has %v, want the first password and the new user", got)
	}
	if !h.stored[1].IsFromChart() {
		t.Error("the stored Secret does not count as a chart's")
	}
	h.expect(render("password: d, user: u", "z"), MergeOptions{ReplaceSecrets: []string{"db"}}, "deployment/web unchanged; secret/db configured")
	h.expect(obj(Secret, "db", "stringData: {password: e}"), MergeOptions{}, "secret/db configured")
	h.expect(web("", ""), MergeOptions{Prune: true, HasData: true},
		"deployment/web configured; it is not pruned, because the data in a volume may need its passwords: delete it by name")
}

func TestNewKeyWithDiscardedPasswordIsReported(t *testing.T) {
	h := &history{T: t}
	h.apply(chartHeader+obj(Secret, "db", "stringData: {password: hunter-one}"), MergeOptions{})
	_, got := h.apply(chartHeader+obj(Secret, "db", "stringData: {password: hunter-two, url: 'pg://u:hunter-two@db'}"), MergeOptions{})
	if !strings.Contains(got, "url contains the rendered password of secret/db") || strings.Contains(got, "hunter") {
		t.Errorf("got %q, want a warning without the value", got)
	}
}

func TestProjects(t *testing.T) {
	a, b, c := obj(ConfigMap, "a", ""), obj(ConfigMap, "b", ""), obj(ConfigMap, "c", "")
	h := &history{T: t}
	h.expect(a+b, MergeOptions{Project: "shop"}, "configmap/a created; configmap/b created")
	h.expect(c, MergeOptions{Project: "blog"}, "configmap/c created")
	h.expect(a, MergeOptions{Project: "shop"}, "configmap/a unchanged")
	h.expect(c, MergeOptions{Project: "shop"}, "configmap/c unchanged")
	h.expect(a, MergeOptions{Project: "shop", Prune: true}, "configmap/a unchanged; configmap/b pruned")
	h.expect(c, MergeOptions{Project: "shop", OwnProject: true}, `configmap/c unchanged; it belongs to project "blog", and a namespace has one object of each name: to change it, pass -p blog; for a second copy, use another namespace, as with -n shop`)
}

func TestProjectsCanRepeatALimitRangeOrRuntimeClass(t *testing.T) {
	shared := obj(LimitRange, "a", "") + obj(RuntimeClass, "b", "handler: runc")
	h := &history{T: t}
	h.apply(shared, MergeOptions{Project: "blog"})
	h.expect(shared, MergeOptions{Project: "shop", OwnProject: true}, "limitrange/a unchanged; runtimeclass/b unchanged")
}

func TestPruningKeepsNamespacesAndKeptObjects(t *testing.T) {
	kept := strings.Replace(obj(ConfigMap, "kept", ""), "{name: kept}", "{name: kept, annotations: {helm.sh/resource-policy: keep}}", 1)
	h := &history{T: t}
	h.apply(obj(Namespace, "default", "")+kept+obj(ConfigMap, "a", ""), MergeOptions{})
	h.expect(obj(ConfigMap, "b", ""), MergeOptions{Prune: true}, "configmap/a pruned; configmap/b created")
}

func TestJobIDsAreStable(t *testing.T) {
	h := &history{T: t}
	h.apply(workloadWith(StatefulSet, "web", "", "", ""), MergeOptions{})
	if m, _ := h.apply(web("", ""), MergeOptions{}); m.Objects[0].JobID != "web-deployment" || m.Objects[1].JobID != "web" {
		t.Errorf("the Deployment has the job %q, and the older StatefulSet %q", m.Objects[0].JobID, m.Objects[1].JobID)
	}
}

func TestAcceptanceEndsWithAChange(t *testing.T) {
	h := &history{T: t}
	h.apply(web("", ""), MergeOptions{Accept: true})
	if m, _ := h.apply(web("", ""), MergeOptions{}); !m.Objects[0].Accepted {
		t.Error("the unchanged object is no longer accepted")
	}
	if m, _ := h.apply(web("hostUsers: false,", ""), MergeOptions{}); m.Objects[0].Accepted {
		t.Error("the changed object is still accepted")
	}
}

func TestHooks(t *testing.T) {
	hook := func(name, phases, weight string) string {
		return strings.Replace(workloadWith(Job, name, "", "restartPolicy: Never,", ""), "{name: "+name+"}",
			fmt.Sprintf("{name: %s, annotations: {helm.sh/hook: '%s', helm.sh/hook-weight: '%s'}}", name, phases, weight), 1)
	}
	hooks := hook("a", "pre-install, pre-upgrade", "10") + hook("b", "pre-install", "9") + hook("c", "post-install", "") + hook("d", "post-upgrade", "") + hook("e", "test", "")
	h := &history{T: t}
	expect := func(text, want string, succeed bool) {
		t.Helper()
		m, _ := h.apply(text, MergeOptions{})
		got := ""
		for _, o := range slices.Concat(DueHooks(m.Objects, true), []*Object{{Ref: Ref{Name: "|"}}}, DueHooks(m.Objects, false)) {
			got += o.Name
		}
		if got != want {
			t.Errorf("the due hooks are %q, want %q", got, want)
		}
		if !succeed { // the other workloads are stored after the hooks
			h.stored = slices.DeleteFunc(h.stored, func(o *Object) bool { return !o.IsHook() })
		}
		for _, o := range h.stored {
			if succeed {
				o.Due = nil
			}
		}
	}
	expect(hooks+web("", ""), "ba|c", false)
	expect(hooks+web("", "args: [fixed]"), "ba|c", true) // the installation is not complete
	expect(hooks+web("", "args: [fixed]"), "|", true)
	expect(hooks+web("", "args: [new]"), "a|d", true)
}

func TestImmutableDataCannotChange(t *testing.T) {
	const frozen = "immutable: true, data: {a: Yg==}"
	for _, kind := range []Kind{ConfigMap, Secret} {
		for _, c := range []struct {
			before, after string
			refused       bool
		}{
			{frozen, frozen, false},
			{frozen, frozen + ", binaryData: {}", false},
			{"immutable: false, data: {a: Yw==}", frozen, false},
			{frozen, "immutable: true, data: {a: Yw==}", true},
			{frozen, frozen + ", binaryData: {b: Yw==}", true},
			{frozen, "data: {a: Yg==}", true},
			{"immutable: yes", frozen, true},
		} {
			h := &history{T: t}
			h.apply(obj(kind, "a", c.before), MergeOptions{})
			if _, got := h.apply(obj(kind, "a", c.after), MergeOptions{}); strings.Contains(got, "`cluster kube delete "+kind.Lower()+"/a`") != c.refused {
				t.Errorf("from {%s} to {%s}: got %q, want refused = %t", c.before, c.after, got, c.refused)
			}
		}
	}
	h := &history{T: t}
	h.apply(chartHeader+obj(Secret, "a", frozen), MergeOptions{})
	h.expect(chartHeader+obj(Secret, "a", "immutable: true, data: {a: Yw==}"), MergeOptions{}, "secret/a unchanged [a]")
}

func TestRollbackKeepsClaimTemplatesAndState(t *testing.T) {
	version := func(n string) *Object {
		objects, _ := load(t, workloadWith(StatefulSet, "db", "replicas: "+n+", volumeClaimTemplates: [claim-"+n+"], selector: labels-"+n+",", "", "args: [release-"+n+"]"))
		objects[0].Origin = n
		return objects[0]
	}
	current := version("2")
	for templateOnly, replicas := range map[bool]string{false: "1", true: "2"} {
		got := current.RolledBack(version("1"), templateOnly)
		spec := got.Root.Get("spec")
		if !got.SameTemplate(version("1")) || spec.Str("selector") != "labels-1" || spec.Str("replicas") != replicas ||
			spec.All("volumeClaimTemplates")[0].Text != "claim-2" || got.Origin != "2" || !current.SameContent(version("2")) {
			t.Errorf("templateOnly = %t: got %s from origin %s", templateOnly, got.Root.JSON(), got.Origin)
		}
	}
}
