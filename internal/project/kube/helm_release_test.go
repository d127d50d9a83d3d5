package kube

import (
	"fmt"
	"testing"
)

func TestHelmReleaseIsRefusedWithItsCommand(t *testing.T) {
	object := func(version, kind, spec string) string {
		return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: a}, spec: {%s}}\n", version, kind, spec)
	}
	release := func(spec string) string { return object("helm.toolkit.fluxcd.io/v2", "HelmRelease", spec) }
	source := func(kind, spec string) string { return object("source.toolkit.fluxcd.io/v1", kind, spec) }
	const template = "chart: wiki, version: '>=1.2', sourceRef: {kind: HelmRepository, name: a}"
	play(t, []scenario{
		{name: "k3s", manifests: object("helm.cattle.io/v1", "HelmChart", "chart: wiki, repo: 'https://ada:hunter2@example.org', targetNamespace: docs, set: {password: hunter2}"),
			want: want("missing …put its values into values.yaml…`cluster kube apply -p a --chart wiki --repo https://example.org -n docs --values values.yaml`")},
		{name: "repository", manifests: release("targetNamespace: docs, chart: {spec: {"+template+"}}") + source("HelmRepository", "url: 'https://example.org'"),
			want: want("warning", "missing …`cluster kube apply -p docs-a --chart wiki --repo https://example.org --version '>=1.2' -n docs`")},
		{name: "registry", manifests: release("releaseName: b, chartRef: {kind: HelmChart, name: a}") + source("HelmChart", template) + source("HelmRepository", "url: 'oci://example.org/charts'"),
			want: want("warning", "missing …-p b --chart oci://example.org/charts/wiki --version '>=1.2'`", "!missing f:4")},
		{name: "artifact", manifests: release("chartRef: {kind: OCIRepository, name: a}") + source("OCIRepository", "url: 'oci://example.org/wiki', ref: {tag: 1.2.3}"),
			want: want("warning", "missing …--chart oci://example.org/wiki --version 1.2.3`")},
		{name: "unknown source", manifests: release("chart: {spec: {" + template + "}}"), want: want("missing …--chart wiki --repo URL")},
		{name: "empty", manifests: release(""), want: want("missing …-p a --chart CHART`")},
	})
}
