package cluster

import (
	"encoding/json"
	"reflect"
	"testing"

	"pgregory.net/rapid"
)

func TestUnknownFields(t *testing.T) {
	for _, row := range []struct{ name, raw, want string }{
		{"no unknown fields", fullJob, ""},
		{"empty values", `{"ID": "x", "New": null, "Newer": 0, "Newest": {"A": [], "B": ""}, "Nothing": false}`, ""},
		{"no job", `{"ID": `, ""},
		{"HCL key names", `{"id": "x", "datacenter": ["a"], "group": [{"name": "g", "tasks": [{"name": "t", "KillTimeout": 1, "kill_timeout": 2,
			"resources": {"Memory": 512, "cpu": 50}}]}]}`,
			`unknown key "datacenter" has no effect; did you mean "Datacenters"?
unknown key "group" has no effect; did you mean "TaskGroups"?`},
		{"in nested blocks", `{"ID": "x", "Update": {"Staggr": 5}, "TaskGroups": [{"NAME": "g", "Volumes": {"v": {"Size": 5}}, "Networks": [{"Ports": [1]}],
			"Tasks": [{"Name": "t", "kill_timeout": 5, "Config": {"anything": 1}, "Env": {"x": "1"}, "Resources": {"Memory": 512}}]}]}`,
			`group "g" > network[0]: unknown key "Ports" has no effect; did you mean "DynamicPorts"?
group "g" > task "t" > resources: unknown key "Memory" has no effect; did you mean "MemoryMB"?
group "g" > task "t": unknown key "kill_timeout" has no effect; did you mean "KillTimeout"?
group "g" > volume "v": unknown key "Size" has no effect
update: unknown key "Staggr" has no effect; did you mean "Stagger"?`},
		{"spelled twice", `{"ID": "x", "Priority": 60, "priority": 0, "PRIORITY": null}`, `"priority" has no effect because "Priority" is also set; remove one`},
	} {
		if have := UnknownFields([]byte(row.raw)).Lines(); have != row.want {
			t.Errorf("%s: have\n%s\nwant\n%s", row.name, have, row.want)
		}
	}
}

// No field of a job is reported as unknown.
func TestKnownFieldsAreNotReported(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		raw, err := json.Marshal(drawStruct(t, reflect.TypeFor[Job]()))
		if err != nil {
			t.Fatal(err)
		}
		if unread := UnknownFields(raw); unread != nil {
			t.Fatal(unread)
		}
	})
}
