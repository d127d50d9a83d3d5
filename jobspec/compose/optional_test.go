package compose

import "testing"

func TestImageVolumesAndContainerName(t *testing.T) {
	in := newInput(t, `services: {s: {image: db, container_name: the-db, volumes: ["/own/"], tmpfs: [/tmp]}}`)
	in.Record.Images = map[string]Image{"db": {Reference: "db", Volumes: []string{"logs", "/data/", "/data", "/own", "/own/inner", "/tmp", "/tmp/state"}}}
	r := Translate(in)
	expect(t, describe(t, r), `!anonymous_volumes`, `!container_name`)
	if j := r.Job("s"); j.OptionalLevel != 2 || len(j.ImageVolumes) != 3 {
		t.Errorf("the job has the optional level %d and the image volumes %q, want 2 and three", j.OptionalLevel, j.ImageVolumes)
	}

	in.Record.FeatureLevels = map[string]int{"p-s": 2}
	in.OneOff = &OneOff{Service: in.Project.Services["s"], Suffix: "1"}
	r = Translate(in)
	expect(t, describe(t, r), `anonymous_volumes = ["/data", "/logs", "/tmp/state"]`, `container_name = "the-db"`)
	expect(t, string(r.OneOff.HCL), `!anonymous_volumes`, `!container_name`)

	in.Record.Images["db"] = Image{Reference: "db", Volumes: []string{"/secrets"}}
	expect(t, describe(t, Translate(in)), `!anonymous_volumes`, "warning services.s.image: the image stores data in /secrets")
}

func TestRestartsBackOffIfTheRecordAllows(t *testing.T) {
	for keys, want := range map[string]bool{
		`restart: always`:                                         true,
		`restart: "on-failure:5"`:                                 true,
		`restart: "no"`:                                           false,
		`deploy: {restart_policy: {delay: 5s}}`:                   true,
		`deploy: {restart_policy: {delay: 2m}}`:                   false,
		`deploy: {restart_policy: {max_attempts: 9, window: 1m}}`: false,
	} {
		in := newInput(t, `services: {s: {image: db, `+keys+`}}`)
		r := Translate(in)
		if expect(t, describe(t, r), `!max_delay`); r.Job("s").UsesLevel3 != want {
			t.Errorf("%s: UsesLevel3 is not %t", keys, want)
		}
		if in.Record.Level3 = []string{"p-s"}; want {
			expect(t, describe(t, Translate(in)), `max_delay = "1m"`, `reset_after = "10s"`)
		} else {
			expect(t, describe(t, Translate(in)), `!max_delay`)
		}
	}
}
