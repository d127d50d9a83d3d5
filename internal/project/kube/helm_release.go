// This file refuses the objects with which Flux (HelmRelease) and k3s (HelmChart) install a chart.

package kube

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/internal/text/lazy"
)

func isHelmRelease(root *manifest.Node) bool {
	group, _, _ := strings.Cut(root.Str("apiVersion"), "/")
	return slices.Contains([]string{"HelmChart.helm.cattle.io", "HelmRelease.helm.toolkit.fluxcd.io"}, root.Str("kind")+"."+group)
}

// refuseHelmRelease names the command that installs the object's chart.
func (l *loader) refuseHelmRelease(d manifest.Document) {
	spec, release := d.Root.Get("spec"), NameOf(d.Root)
	chart, repo, version := spec.Str("chart"), spec.Str("repo"), spec.Str("version")
	if d.Root.Str("kind") == "HelmRelease" {
		chart, repo, version = l.fluxChart(spec)
		release = cmp.Or(spec.Str("releaseName"), strings.TrimPrefix(spec.Str("targetNamespace")+"-"+release, "-"))
	}
	command, values := "cluster kube apply", ""
	flags := [][2]string{{"-p", cmp.Or(release, "NAME")}, {"--chart", cmp.Or(chart, "CHART")}, {"--repo", repo}, {"--version", version},
		{"-n", cmp.Or(spec.Str("targetNamespace"), d.Root.Str("metadata", "namespace"))}}
	for _, flag := range flags {
		if flag[1] != "" {
			command += " " + flag[0] + " " + cluster.ShellWord(urlCredentials().ReplaceAllString(flag[1], "://"))
		}
	}
	if slices.ContainsFunc([]string{"values", "valuesFrom", "valuesContent", "valuesSecrets", "set"}, func(key string) bool { return !spec.Get(key).IsEmpty() }) {
		command, values = command+" --values values.yaml", "put its values into values.yaml, "
	}
	l.report(d, Missing, "no controller installs charts here: %sremove this object, and apply its chart with `%.1000s`", values, command)
}

var urlCredentials = lazy.Regexp(`://[^/]*@`)

// fluxChart looks for the source of a HelmRelease's chart in the manifests. What they lack is a placeholder.
func (l *loader) fluxChart(release *manifest.Node) (chart, repo, version string) {
	spec := release.Get("chart", "spec")
	ref := cmp.Or(release.Get("chartRef"), spec.Get("sourceRef"))
	source := l.sourceSpec(ref)
	if ref.Str("kind") == "HelmChart" {
		spec, ref = source, source.Get("sourceRef")
		source = l.sourceSpec(ref)
	}
	switch url := source.Str("url"); {
	case ref.Str("kind") == "OCIRepository":
		return cmp.Or(url, "oci://URL"), "", cmp.Or(source.Str("ref", "semver"), source.Str("ref", "tag"))
	case ref.Str("kind") != "HelmRepository": // the chart is a path in a Git repository or a bucket
		return spec.Str("chart"), "", ""
	case strings.HasPrefix(url, "oci://"):
		return strings.TrimSuffix(url, "/") + "/" + spec.Str("chart"), "", spec.Str("version")
	default:
		return spec.Str("chart"), cmp.Or(url, "URL"), spec.Str("version")
	}
}

// sourceSpec returns the spec of the object that a reference of Flux names, or nil.
func (l *loader) sourceSpec(ref *manifest.Node) *manifest.Node {
	for _, d := range l.documents {
		namespace := d.Root.Str("metadata", "namespace")
		if d.Root.Str("kind") == ref.Str("kind") && NameOf(d.Root) == ref.Str("name") && (namespace == "" || namespace == cmp.Or(ref.Str("namespace"), namespace)) {
			return d.Root.Get("spec")
		}
	}
	return nil
}
