package testrestore

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
)

// parseJob returns the job "db" with the volume "data", a task that mounts it, and more settings for each.
func parseJob(t *testing.T, job, group, task, config string) *cluster.Job {
	t.Helper()
	text := fmt.Sprintf(`job "db" {
		%s
		group "db" {
			volume "v" {
				type   = "host"
				source = "data"
			}
			%s
			task "db" {
				driver = "docker"
				volume_mount {
					volume      = "v"
					destination = "/data"
				}
				%s
				config {
					image = "db:1"
					%s
				}
			}
		}
	}`, job, group, task, config)
	result, err := jobspec.Parse(jobspec.Config{File: jobspec.File{Name: "db.hcl", Text: []byte(text)}})
	if err != nil {
		t.Fatal(err)
	}
	return result.Job
}

func TestCopyReachesNothingOutsideItself(t *testing.T) {
	mount := func(volume string) string {
		return fmt.Sprintf("volume_mount {\nvolume = %q\ndestination = \"/%[1]s\"\n}\n", volume)
	}
	volume := func(name string) string {
		return fmt.Sprintf("volume %q {\ntype = \"host\"\nsource = %[1]q\n}\n", name)
	}
	task := func(name, driver, body string) string {
		return fmt.Sprintf("task %q {\ndriver = %q\nconfig {\nimage = \"x\"\n}\n%s\n}\n", name, driver, body)
	}
	for name, c := range map[string]struct {
		job, group, task, config string
		has, lacks               string // words in the JSON of the copy
		omitted, checks          string
	}{
		"plain": {has: `"Source":"scratch-1" "Mode":"none" "ParentID":"db" "Name":"db","Namespace" "HealthCheck":"checks"`, lacks: `"Source":"data"`},
		"environment and secrets": {
			task: "env {\nMODE = \"live\"\n}\ntemplate {\ndata = \"secret-text\"\ndestination = \"secrets/x\"\n}",
			has:  `"MODE":"live" secret-text "ChangeMode":"noop"`},
		"project":  {job: `meta = { compose_project = "shop", kube_object = "x", dollar = "$" }`, has: `"dollar"`, lacks: "shop kube_object"},
		"identity": {task: "identity {\nenv = true\nfile = true\n}", lacks: `"Env":true "File":true`},
		"service, route and ports": {
			group: "network {\nmode = \"bridge\"\nhostname = \"rabbit\"\nport \"http\" {\nstatic = 8443\n}\nattach \"back\" {}\n}\n" +
				"service {\nname = \"web\"\nport = \"http\"\ntags = [\"traefik.enable=true\"]\n" +
				"check {\ntype = \"tcp\"\ninterval = \"5s\"\ntimeout = \"1s\"\n}\n" +
				"check {\nname = \"optional\"\ntype = \"tcp\"\ninterval = \"5s\"\ntimeout = \"1s\"\non_update = \"ignore\"\n}\n}",
			has: `"Value":0,"To":8443 "Hostname":"rabbit"`, lacks: `traefik "web" "back" bridge`, checks: "tcp:http"},
		"probes": {
			group: "network {\nmode = \"bridge\"\n}",
			task:  "readiness_probe {\ntype = \"http\"\nport = 80\n}\nliveness_probe {\ntype = \"exec\"\ncommand = \"ping\"\n}",
			lacks: "ReadinessProbe LivenessProbe", checks: "http:80 script:0"},
		"host network": {config: "network_mode = \"host\"\nlabels = { route = \"x\" }\ncontainer_name = \"fixed\"", lacks: "network_mode route fixed"},
		"privileges": {
			config: "privileged = true\npid_mode = \"host\"\ncap_add = [\"chown\", \"sys_admin\"]\ndevices = [{ host_path = \"/dev/sda\" }]\n" +
				"security_opt = [\"no-new-privileges\", \"seccomp=unconfined\"]\nruntime = \"nvidia\"",
			has: "chown no-new-privileges", lacks: "privileged pid_mode sys_admin sda unconfined nvidia",
			omitted: "capability SYS_ADMIN, devices, pid_mode, privileged, security_opt"},
		"bind mounts": {
			config: `volumes = ["local/conf:/conf", "/srv:/a", "local/../../../x:/b", "named:/c", "local/${meta.dir}:/d"]` + "\n" +
				"mount {\ntype = \"bind\"\nsource = \"/run/docker.sock\"\ntarget = \"/e\"\nreadonly = true\n}\n" +
				"mount {\ntype = \"volume\"\nsource = \"local/v\"\ntarget = \"/f\"\n}\nmount {\ntype = \"tmpfs\"\ntarget = \"/run\"\n}",
			has: "local/conf tmpfs", lacks: "/srv ../x named meta.dir docker.sock local/v",
			omitted: "the mount at /e, the mount at /f, the mount at /a, the mount at /b, the mount at /c, the mount at /d"},
		"volume driver": {config: "volume_driver = \"nfs\"\nvolumes = [\"local:/a\"]", lacks: "nfs local:", omitted: "the mount at /a"},
		"other volumes": {group: volume("wal") + volume("media"), task: mount("wal") + mount("media") + `anonymous_volumes = ["/kept"]`,
			has: `"Source":"scratch-2" backup-test-empty-1`, lacks: `"Source":"wal" "Source":"media" /kept`},
		"other tasks": {
			group: "scratch \"conf\" {}\n" + task("proxy", "docker", "") + task("host", "raw_exec", mount("v")) +
				task("configure", "docker", "lifecycle {\nhook = \"prestart\"\n}\n"+mount("conf")) +
				task("upload", "docker", "lifecycle {\nhook = \"poststop\"\n}\n"+mount("v")),
			task: mount("conf"), has: `"configure"`, lacks: "proxy raw_exec upload", omitted: "task proxy, task host, task upload"},
		"actions": {
			task: "action \"before-backup\" {\ncommand = \"flush\"\n}\naction \"backup-test\" {\ncommand = \"verify\"\n}\n" +
				"action \"backup-load\" {\ncommand = \"psql\"\n}",
			has: "verify psql", lacks: "flush"},
		"replicas": {group: "count = 3\nscaling {\nmax = 5\n}", has: `"Count":1 "Scaling":null`},
	} {
		t.Run(name, func(t *testing.T) {
			job := parseJob(t, c.job, c.group, c.task, c.config)
			before, _ := json.Marshal(job)
			got := FindService(slices.Values([]*cluster.Job{job}), "data").
				Copy(cluster.ID{1}, cluster.ID{2}, map[string]string{"data": "scratch-1", "wal": "scratch-2"})
			if err := got.Job.Validate().Err(); err != nil || !got.Job.IsBackupTest() || job.IsBackupTest() {
				t.Errorf("the copy %s is invalid or not marked: %v", got.Job.ID, err)
			}
			if after, _ := json.Marshal(job); string(after) != string(before) {
				t.Error("the service's job was modified")
			}
			text, _ := json.Marshal(got.Job)
			for _, word := range strings.Fields(c.has + " " + c.lacks) {
				if want := slices.Contains(strings.Fields(c.has), word); strings.Contains(string(text), word) != want {
					t.Errorf("the copy has %s = %v, want %v:\n%s", word, !want, want, text)
				}
			}
			var checks []string
			for _, check := range got.Checks.Checks {
				checks = append(checks, check.Type+":"+check.PortLabel)
			}
			if omitted := strings.Join(got.Omitted, ", "); omitted != c.omitted || strings.Join(checks, " ") != c.checks {
				t.Errorf("omitted %q with the checks %q, want %q and %q", omitted, checks, c.omitted, c.checks)
			}
		})
	}
}

func TestServiceThatWritesAndRunsIsPreferred(t *testing.T) {
	variant := func(id string, change func(*cluster.Job, *cluster.TaskGroup)) *cluster.Job {
		job := parseJob(t, "", "", "", "")
		job.ID = id
		change(job, &job.TaskGroups[0])
		return job
	}
	jobs := []*cluster.Job{ // from the worst to the best
		variant("batch", func(j *cluster.Job, _ *cluster.TaskGroup) { j.Type = cluster.JobTypeBatch }),
		variant("child", func(j *cluster.Job, _ *cluster.TaskGroup) { j.ParentID = "db" }),
		variant("process", func(_ *cluster.Job, g *cluster.TaskGroup) { g.Tasks[0].Driver = "raw_exec" }),
		variant("replicas", func(_ *cluster.Job, g *cluster.TaskGroup) { g.Volumes["v"].PerAlloc = true }),
		variant("reader", func(_ *cluster.Job, g *cluster.TaskGroup) { g.Volumes["v"].ReadOnly = true }),
		variant("stopped", func(j *cluster.Job, _ *cluster.TaskGroup) { j.Stop = true }),
		variant("writer", func(*cluster.Job, *cluster.TaskGroup) {}),
		variant("loader", func(_ *cluster.Job, g *cluster.TaskGroup) {
			g.Tasks[0].Actions = []cluster.Action{{Name: "backup-load"}}
		}),
	}
	for i, want := range []string{"", "", "", "", "reader", "stopped", "writer", "loader"} {
		got := ""
		if s := FindService(slices.Values(jobs[:i+1]), "data"); s != nil {
			got = s.Job.ID
		}
		if got != want {
			t.Errorf("the service among the first %d jobs is %q, want %q", i+1, got, want)
		}
	}
	if s := FindService(slices.Values(jobs), "data[2]"); s == nil || !slices.Equal(s.Volumes(), []string{"data[2]"}) {
		t.Errorf("the service of a replica's volume is %+v", s)
	}
}
