package compose

import "testing"

func TestSchedule(t *testing.T) {
	const nightly = `x-cluster: {schedule: "0 3 * * *"}`
	for name, test := range map[string]struct {
		text string
		want []string
	}{
		"nightly": {`services: {a: {image: i, ` + nightly + `}}`,
			[]string{`type = "batch"`, `periodic { crons = ["0 3 * * *"] prohibit_overlap = true }`, "!update", "!service {"}},
		"time zone": {`services: {a: {image: i, x-cluster: {schedule: "@midnight", time_zone: Asia/Tokyo}}}`,
			[]string{`crons = ["@daily"]`, `time_zone = "Asia/Tokyo"`}},
		"default time zone": {"x-cluster: {time_zone: Asia/Tokyo}\nservices: {a: {image: i, environment: {TZ: Asia/Tokyo}, " + nightly + "}, b: {image: i}}",
			[]string{`time_zone = "Asia/Tokyo"`}},
		"every node":  {`services: {a: {image: i, deploy: {mode: global-job}, ` + nightly + `}}`, []string{`type = "sysbatch"`, "periodic {"}},
		"no replicas": {`services: {a: {image: i, scale: 0, ` + nightly + `}}`, []string{"enabled = false"}},
		"retries":     {`services: {a: {image: i, restart: "on-failure:3", ` + nightly + `}}`, []string{"restart { attempts = 3"}},

		"six fields":   {`services: {a: {image: i, x-cluster: {schedule: "0 0 3 * * *"}}}`, []string{"error services.a.x-cluster.schedule: expected five fields"}},
		"hour":         {`services: {a: {image: i, x-cluster: {schedule: "0 25 * * *"}}}`, []string{"error services.a.x-cluster.schedule: ", "!7 fields"}},
		"never":        {`services: {a: {image: i, x-cluster: {schedule: "0 3 30 2 *"}}}`, []string{"error services.a.x-cluster.schedule: ", "never matches"}},
		"reboot":       {`services: {a: {image: i, x-cluster: {schedule: "@reboot"}}}`, []string{"error services.a.x-cluster.schedule: "}},
		"unknown zone": {`services: {a: {image: i, x-cluster: {schedule: "@daily", time_zone: Mars}}}`, []string{"error services.a.x-cluster.time_zone: ", "not found"}},
		"only a zone":  {`services: {a: {image: i, x-cluster: {time_zone: UTC}}}`, []string{"error services.a.x-cluster.time_zone: has no effect without schedule"}},
		"TZ":           {`services: {a: {image: i, environment: {TZ: Asia/Tokyo}, ` + nightly + `}}`, []string{"warning services.a.x-cluster.schedule: the schedule is in UTC"}},
		"ports":        {`services: {a: {image: i, ports: ["80:80"], ` + nightly + `}}`, []string{"error services.a.ports: "}},
		"host":         {`services: {a: {image: i, x-cluster: {schedule: "@daily", host: a.test}}}`, []string{"error services.a.x-cluster.host: "}},
		"labels":       {`services: {a: {image: i, labels: [traefik.enable=true], ` + nightly + `}}`, []string{"error services.a.labels.traefik.enable: "}},
		"always":       {`services: {a: {image: i, restart: always, ` + nightly + `}}`, []string{"warning services.a.restart: has no effect", "restart { attempts = 0"}},
		"global":       {`services: {a: {image: i, deploy: {mode: global}, ` + nightly + `}}`, []string{"error services.a.deploy.mode: "}},
		"dependent":    {`services: {a: {image: i, ` + nightly + `}, b: {image: i, depends_on: [a]}}`, []string{"error services.b.depends_on.a: "}},
		"backup hook": {`services: {a: {image: i, x-cluster: {schedule: "@daily", before-backup: sync}}}`,
			[]string{"warning services.a.x-cluster.before-backup: has no effect, because a service with a schedule"}},
		"in another's network": {`services: {a: {image: i}, b: {image: i, network_mode: "service:a", ` + nightly + `}}`, []string{"error services.b.network_mode: "}},
		"shares its network": {`services: {a: {image: i, ` + nightly + `}, b: {image: i, network_mode: "service:a"}}`,
			[]string{"error services.b.network_mode: ", "!depends_on"}},
	} {
		t.Run(name, func(t *testing.T) { expect(t, describe(t, Translate(newInput(t, test.text))), test.want...) })
	}
}

func TestScheduledServiceKeepsNoImageVolume(t *testing.T) {
	in := newInput(t, `services: {a: {image: i, x-cluster: {schedule: "@daily"}}}`)
	in.Record.Images, in.Record.FeatureLevels = map[string]Image{"i": {Volumes: []string{"/data"}}}, map[string]int{"p-a": optionalLevel}
	expect(t, describe(t, Translate(in)), "!anonymous_volumes")
}

func TestOneOffOfScheduledServiceRunsAtOnce(t *testing.T) {
	in := newInput(t, `services: {a: {image: i, x-cluster: {schedule: "@daily"}}}`)
	in.OneOff = &OneOff{Suffix: "x", Service: in.Project.Services["a"]}
	if job := parse(t, Translate(in).OneOff); job.IsPeriodic() || !job.IsBatch() {
		t.Errorf("the job has the type %s and the schedule %v, want a plain batch job", job.Type, job.Periodic)
	}
}
