package jobcmd

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
)

// A warning that only a server detects, such as an invalid routing rule, gets a line number.
func TestServerWarningsIncludeLineNumbers(t *testing.T) {
	result, err := jobspec.Parse(jobspec.Config{File: jobspec.File{Name: "shop.hcl", Text: []byte(`job "shop" {
  group "a: b" {
    service {
      provider = "nomad"
      name     = "shop"
      tags = [
        "public",
        "traefik.http.routers.shop.rule=Hots()",
      ]
    }
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/true" }
      service {
        provider = "nomad"
        name     = "admin"
        tags     = concat(["a"], ["b"])
      }
    }
  }
}`)}})
	if err != nil {
		t.Fatal(err)
	}
	f := jobFile{job: result.Job, locate: result.Where, check: func(*cluster.Job) cluster.Problems { return nil }}
	for warning, where := range map[string]string{
		`group "a: b" > service[0] > tags[1]: traefik.http.routers.shop.rule: the route is not served`: "shop.hcl:8,9-48: ",
		`group "a: b" > service[0] > tags: names no host`:                                              "shop.hcl:6,7-11: ",
		`group "a: b" > task "t" > service[0] > tags[1]: b: is not known`:                              "shop.hcl:17,9-13: ",
		`group "a: b" > count: it is a default`:                                                        "shop.hcl:2,3-15: ",
		`of the whole job: it has no place`:                                                            "",
	} {
		if got := f.mergeWarnings(warning); len(got) != 1 || got[0] != where+warning {
			t.Errorf("%s is reported as %q, want %q", warning, got, where+warning)
		}
	}
}
