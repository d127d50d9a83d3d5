package route

import "testing"

// Services scaled to zero are routed by their last known tags unless an allocation has others.
// Wakes also applies while the only allocation is unhealthy.
func TestIdleServicesAreRouted(t *testing.T) {
	offer := func(job, tag string, wakes bool) TaggedService {
		return TaggedService{Origin: Origin{Namespace: "default", Job: job, From: "web"}, Group: "web", Tags: []string{tag}, Wakes: wakes}
	}
	all := WithIdle([]TaggedService{offer("new", "ingress.host=new.example", false), offer("plain", "ingress.host=plain.example", false)},
		[]TaggedService{offer("new", "ingress.host=old.example", true), offer("asleep", "ingress.host=asleep.example", true), offer("off", "ingress.host=off.example", false)})
	var parts []ServiceRoutes
	for _, o := range all {
		part, problems := ParseTags(o)
		if len(problems) > 0 {
			t.Error(problems)
		}
		parts = append(parts, part)
	}
	table, _ := BuildTable(parts, nil)
	want := map[string]bool{"Host(`new.example`)": true, "Host(`plain.example`)": false, "Host(`asleep.example`)": true, "Host(`off.example`)": false}
	if len(table.Routers) != len(want) {
		t.Errorf("routers = %+v, want %d", table.Routers, len(want))
	}
	for _, r := range table.Routers {
		group := table.Services[r.Service].Wakes
		if wakes, there := want[r.Rule]; !there || wakes != (group != nil) || wakes && *group != (Group{"default", r.Job, "web"}) {
			t.Errorf("%s wakes %+v, want wakes = %v", r.Rule, group, wakes)
		}
	}
}
