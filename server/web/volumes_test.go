package web

import (
	"net/http"
	"strings"
	"testing"
)

func TestHostVolumesRequirePolicy(t *testing.T) {
	jobs := `namespace "default" { policy = "write" }`
	w := newACLTestAPI(t, map[string]string{"runs": jobs, "reads": jobs + "\nhost_volume \"da*\" { policy = \"read\" }", "writes": jobs + "\nhost_volume \"data\" { policy = \"write\" }"})
	for _, row := range []struct {
		token, readOnly string
		allowed         bool
	}{{"runs", "true", false}, {"runs", "false", false}, {"reads", "true", true}, {"reads", "false", false}, {"writes", "false", true}, {"writes", "true", true}} {
		got := w.doAs(HostIdentity{Standing: Remote}, row.token, "PUT", "/v1/jobs", `{"Job": {"ID": "db", "TaskGroups": [{"Name": "db",
			"Volumes": {"v": {"Name": "v", "Type": "host", "Source": "data", "ReadOnly": `+row.readOnly+`}},
			"Tasks": [{"Name": "db", "Driver": "raw_exec", "Config": {"command": "true"}, "VolumeMounts": [{"Volume": "v", "Destination": "/data"}]}]}]}}`)
		if want := `which requires a policy with host_volume "data"`; (got.Code == http.StatusOK) != row.allowed || !row.allowed && (got.Code != http.StatusForbidden || !strings.Contains(got.Body.String(), want)) {
			t.Errorf("%s, read-only %s: %d %s; want allowed = %v", row.token, row.readOnly, got.Code, got.Body, row.allowed)
		}
	}
}
