package jobspec

import (
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestObject(t *testing.T) {
	for _, c := range []struct {
		noun        reflect.Type
		block       string
		text, want  string
		wantProblem string
	}{
		{reflect.TypeFor[cluster.Namespace](), "namespace", `
name = "shop"
meta { owner = "me" }
capabilities { disabled_task_drivers = ["raw_exec"] }
node_pool_config { allowed = [] }`,
			`{"Capabilities":{"DisabledTaskDrivers":["raw_exec"]},"Meta":{"owner":"me"},"Name":"shop","NodePoolConfiguration":{"Allowed":[]}}`, ""},
		{reflect.TypeFor[cluster.QuotaSpec](), "quota", "name = \"q\"\nlimit {\n  region = \"global\"\n  region_limit {\n    cpu = 2500\n  }\n}",
			`{"Limits":[{"Region":"global","RegionLimit":{"CPU":2500}}],"Name":"q"}`, ""},
		{reflect.TypeFor[cluster.QuotaStorage](), "storage", `host_volumes = "2 GiB"`, `{"HostVolumesMB":2048}`, ""},
		{reflect.TypeFor[cluster.QuotaStorage](), "storage", `host_volumes = -1`, `{"HostVolumesMB":-1}`, ""},
		{reflect.TypeFor[cluster.QuotaStorage](), "storage", `host_volumes = "big"`, "", "a size such as"},
		{reflect.TypeFor[cluster.NodePool](), "node_pool", `node_pool "gpu" { description = "fast" }`, `{"Description":"fast","Name":"gpu"}`, ""},
		{reflect.TypeFor[cluster.NodePool](), "node_pool", `description = "fast"`, "", "node_pool"},
		{reflect.TypeFor[cluster.QuotaSpec](), "quota", "name = \"q\"\nlimit {\n  region_limit {\n    cores = 2\n  }\n}", "", `An argument named "cores" is not expected here.`},
		{reflect.TypeFor[cluster.Namespace](), "namespace", "name = file(\"/etc/hostname\")", "", "file"},
		{reflect.TypeFor[cluster.Namespace](), "namespace", "name = \"shop", "", "file.hcl:1"},
	} {
		got, err := Object(File{Name: "file.hcl", Text: []byte(c.text)}, c.noun, c.block)
		if string(got) != c.want && c.want != "" || (err != nil) != (c.wantProblem != "") || err != nil && !strings.Contains(err.Error(), c.wantProblem) {
			t.Errorf("got %s\n%s, %v\nwant %s or the error %q", c.text, got, err, c.want, c.wantProblem)
		}
	}
}
