package kubedeploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
)

// BenchmarkConvert converts 1,000 objects, of which 250 are workloads.
func BenchmarkConvert(b *testing.B) {
	var text strings.Builder
	for i := range 250 {
		name := fmt.Sprint("web", i)
		text.WriteString(workload("Deployment", name, "") + strings.Replace(service(name), "name: s", "name: "+name, 1))
		for _, kind := range []string{"ConfigMap", "Secret"} {
			fmt.Fprintf(&text, "---\n{apiVersion: v1, kind: %s, metadata: {name: %s}, data: {k: dmFsdWU=}}\n", kind, name)
		}
	}
	d := &Deployer{OnEvent: func(_ string, e deploy.Event) { b.Error(e) }}
	for b.Loop() {
		if all, err := d.Convert(Request{Objects: map[string][]*kube.Object{"default": loadObjects(b, text.String())}}); err != nil || len(all[0].Jobs) != 250 {
			b.Fatal(err)
		}
	}
}
