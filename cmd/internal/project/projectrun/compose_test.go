package projectrun

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestRejectionHasOneCommandForAllMissingFiles(t *testing.T) {
	expectRejected(t, "app/compose.yaml:4: the project's source lacks ./web.env, ../my db.env, /srv/absent/key, ./app.conf: …"+
		"`cluster var put -merge -raw projects/shop ./web.env=@./web.env '../my db.env'=@'../my db.env' /srv/absent/key=@/srv/absent/key ./app.conf=@./app.conf`",
		"app/compose.yaml", web+`    env_file: [web.env, {path: optional.env, required: false}]
    secrets: [key]
    configs: [app]
  worker: {image: app, env_file: [web.env, ../my db.env]}
  tool: {image: app, env_file: tool.env, profiles: [tools]}
secrets: {key: {file: /srv/absent/key}, unused: {file: unused}}
configs: {app: {file: app.conf}}`)
}

// expectProblems checks all fatal problems of a sync, each by a part of its line.
func expectProblems(t *testing.T, want []string, files ...string) {
	t.Helper()
	r := newTestRun(t, writeSource(t, files...), api.ProjectRunSpec{Kind: api.RunSync})
	r.execute(t.Context())
	report := r.reporter.snapshot()
	if lines := strings.Split(report.Detail.Error, "\n"); report.State != api.RunRejected || report.Awaits != "" || !slices.EqualFunc(lines, want, strings.Contains) ||
		strings.Contains(report.Message, "project unset") {
		t.Errorf("state %s, awaits %q: %s\n%s\nwant a final rejection with %q", report.State, report.Awaits, report.Message, report.Detail.Error, want)
	}
}

func TestUnsetVariablesAreNamedWithTheirLines(t *testing.T) {
	expectProblems(t, []string{"compose.yaml:5: invalid spec: :/data: empty section between colons, because the variable DATA is not set",
		"unset variables: NAME (compose.yaml:4), DATA (compose.yaml:5): for each, add it to the project's values"},
		"compose.yaml", web+"    hostname: $NAME${TAG}${OPTIONAL:-}$$ESCAPED\n    volumes: ['${DATA}:/data']\n")
	expectProblems(t, []string{`undefined service "db"`, "unset variables: A (compose.yaml:4):"}, "compose.yaml", web+"    hostname: $A\n    depends_on: [db]\n")
	expectProblems(t, []string{"required variable B", "unset variables: B (db/compose.yaml:1):"}, "compose.yaml", web+"include: [db/compose.yaml]",
		"db/compose.yaml", "services: {db: {image: '${A:?}', user: '${B?}'}}", "db/.env", "A=app")
}

func TestUnsetVariablesDoNotHideOtherProblems(t *testing.T) {
	expectProblems(t, []string{"required variable A", "unset variables: A (compose.yaml:1):", "lacks ./db/db.env, ./web.env, ./key:", "~/data is in a user's home directory"},
		"compose.yaml", `x-common: &common {user: &user "$A", env_file: web.env}
include: [db/compose.yaml]
services:
  web: {<<: *common, image: "app:$A", hostname: *user, secrets: [key, other], volumes: ["$A:/a", {type: bind, source: $A, target: /b}]}
  cache: {image: app, mem_limit: "${A:?}", ports: ["$A:$A"], volumes: ["~/data:/a"]}
secrets: {key: {file: key}, other: {file: $A}}`, "db/compose.yaml", "services: {db: {image: app, env_file: [db.env, $A]}}")
}

func TestInactiveProfileDoesNotHideOtherProblems(t *testing.T) {
	expectProblems(t, []string{"-profile tools", "lacks ./web.env"}, "compose.yaml", web+"    profiles: [tools]\n    env_file: web.env")
}

func TestMissingLabelAndIncludeFilesAreListed(t *testing.T) {
	expectProblems(t, []string{"compose.yaml:5: the project's source lacks ./db.env, ./web.labels:"},
		"compose.yaml", web+"    label_file: web.labels\ninclude: [{path: db.yaml, env_file: db.env}]", "db.yaml", "services: {db: {image: app}}")
	expectProblems(t, []string{"required variable A", "unset variables: A", "lacks ./db.env:"},
		"compose.yaml", "include: [{path: db.yaml, env_file: db.env}]", "db.yaml", "services: {db: {image: '${A:?}'}}")
}

func TestStoredLabelFilesReachOnlyTheirServices(t *testing.T) {
	_, b := openStored(t, map[string]string{"./web.labels": "a=of-web\nb=lost\nc=lost\nd=${first}-too", "./db.labels": "a=of-db"},
		"first.labels", "first=of-first\na=lost", "last.labels", "b=of-last", "db.labels", "z=committed",
		"compose.yaml", web+"    label_file: [first.labels, web.labels, last.labels]\n    labels: {c: written}\n  db: {image: app, label_file: db.labels}\n  api: {image: app}")
	expectItems(t, b, map[string]string{"shop-web": "of-first of-first-too of-last of-web", "shop-db": "of-db"})
}

func TestStoredEnvFilesReachOnlyTheirIncludes(t *testing.T) {
	service := func(name string) string {
		return "services: {" + name + ": {image: app, environment: [A, 'B=${B:-}']}}\n"
	}
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	r, b := openStored(t, map[string]string{"db/.env": "A='of-$db\"'", "./api.env": "A=of-api\nB=${B}-too", "api/cache/.env": "A=lost\nB=lost", "jobs/mail/.env": "B=of-mail"},
		"compose.yaml", service("web")+"include: [db/compose.yaml, {path: api/compose.yaml, env_file: [first.env, api.env]}, jobs/compose.yaml]",
		"first.env", "B=of-first", "db/compose.yaml", service("db"), "db/.env", "B=committed",
		"api/compose.yaml", service("api")+"include: [cache/compose.yaml]", "api/cache/compose.yaml", service("cache"),
		"jobs/compose.yaml", "include: [{path: mail/compose.yaml}]\nservices: {jobs: {extends: {file: base.yaml, service: base}, volumes: ['./data:/data']}}",
		"jobs/base.yaml", service("base"), "jobs/.env", "A=of-jobs", "jobs/mail/compose.yaml", service("mail"))
	expectItems(t, b, map[string]string{"shop-db": `of-$db"`, "shop-api": "of-api of-first-too", "shop-cache": "of-api of-first-too",
		"shop-jobs": "of-jobs", "shop-mail": "of-jobs of-mail"})
	if left, _ := os.ReadDir(temp); len(left) > 0 || !slices.Equal(b.BindSources, []string{"jobs/data"}) || len(r.reporter.snapshot().Detail.Problems) > 0 {
		t.Errorf("temporary files = %v, mounts = %q, problems = %v; want only the mount jobs/data", left, b.BindSources, r.reporter.snapshot().Detail.Problems)
	}
}

// openStored loads a project whose variable has the items, besides those of newTestRun.
func openStored(t *testing.T, items map[string]string, files ...string) (*run, *project.Bundle) {
	t.Helper()
	r := newTestRun(t, writeSource(t, files...), api.ProjectRunSpec{Env: items})
	d, err := r.open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	b := d.(*services).in.Source.Translate(project.Record{}.Clone())
	if i := slices.IndexFunc(b.Problems, func(p project.Problem) bool { return p.Fatal }); i >= 0 {
		t.Fatal(b.Problems[i])
	}
	return r, b
}

// expectItems checks the values in the variable of each job, and that no job has them itself.
func expectItems(t *testing.T, b *project.Bundle, want map[string]string) {
	t.Helper()
	for _, job := range b.Jobs {
		var values []string
		for _, item := range job.Items {
			if values = append(values, item.Value); strings.Contains(string(job.HCL), item.Value) {
				t.Errorf("job %s contains %q", job.ID, item.Value)
			}
		}
		if slices.Sort(values); strings.Join(values, " ") != want[job.ID] || len(job.Files) > 0 {
			t.Errorf("job %s has the values %q and ships %v, want only %q", job.ID, values, job.Files, want[job.ID])
		}
	}
}

func TestValuesStandInOnlyForRequiredDotEnv(t *testing.T) {
	_, b := openStored(t, map[string]string{"./db.env": "A=of-db"}, "compose.yaml", web+`    env_file: .env
  db: {image: app, env_file: db.env}
  cache: {image: app, env_file: [{path: .env, required: false}]}`)
	expectItems(t, b, map[string]string{"shop-web": password + " stored", "shop-db": "of-db"})

	_, b = openStored(t, nil, "compose.yaml", web+"    env_file: .env", ".env", "A=committed")
	expectItems(t, b, map[string]string{"shop-web": "committed"})
}

func TestStoredFilesReachOnlyTheirServices(t *testing.T) {
	r, b := openStored(t, map[string]string{".env": "A=of-dotenv\nTAG=overridden", "./db.env": "B=${A}-too", "./raw.env": "C='$raw'", "secrets/key": "of-secret",
		"./app.conf": "of-config", "./mounted.yml": "of-mount", "./typo.env": "D=unused"},
		".env", "A=committed\nE=committed", "compose.yaml", web+`    env_file: .env
  db: {image: app, env_file: [db.env, {path: raw.env, format: raw}]}
  api: {image: app, environment: {F: $A$E}, secrets: [key], configs: [app], volumes: ["./mounted.yml:/etc/app.yml:ro"]}
secrets: {key: {file: ./secrets/key}}
configs: {app: {file: app.conf}}`)
	expectItems(t, b, map[string]string{"shop-web": "of-dotenv stored", "shop-db": "'$raw' of-dotenv-too", "shop-api": "of-config of-dotenv of-mount of-secret"})
	text, _ := json.Marshal(r.reporter.snapshot().Detail.Problems)
	if strings.Count(string(text), "is not used") != 1 || !strings.Contains(string(text), "./typo.env is not used") {
		t.Errorf("problems = %s, want ./typo.env as the only unused file", text)
	}
}

func TestStoredFilesAreNeverPrinted(t *testing.T) {
	for content, want := range map[string]string{
		"PORT='top-secret' # comment": "${PORT}",
		"A=1\nPORT=\"top-secret":      "./.env has an invalid entry in line 2",
		"PORT=x\nA=top$secret":        "./.env uses a variable that is not set",
	} {
		ports := map[bool]string{true: "    ports: ['$PORT:80']"}[strings.HasPrefix(want, "$")]
		r := newTestRun(t, writeSource(t, "compose.yaml", web+ports), api.ProjectRunSpec{Env: map[string]string{"./.env": content}})
		if _, err := r.open(t.Context()); err != nil {
			r.reject(err)
		}
		if text, _ := json.Marshal(r.reporter.snapshot()); strings.Contains(string(text), "secret") || !strings.Contains(string(text), want) {
			t.Errorf("report = %s, want %q and no value", text, want)
		}
	}
}

func TestMissingFilesDoNotHideOtherProblems(t *testing.T) {
	r := newTestRun(t, writeSource(t, "compose.yaml", web+"    env_file: web.env\n    volumes: ['~/data:/a']\n"), api.ProjectRunSpec{Kind: api.RunSync})
	r.execute(t.Context())
	if report := r.reporter.snapshot(); report.State != api.RunRejected || report.Awaits != "" ||
		!strings.Contains(report.Detail.Error, "lacks ./web.env") || !strings.Contains(report.Detail.Error, "home directory") {
		t.Errorf("report = %+v, want a final rejection with both problems", report)
	}
}

func TestStoredFilesFillAMissingDirectory(t *testing.T) {
	r, b := openStored(t, map[string]string{"./certs/key.pem": "of-key", "./certs/ca/root.pem": "of-root", "./certs/removed.pem": ""},
		"compose.yaml", web+"    volumes: ['./certs:/certs:ro']\n  db: {image: app}")
	expectItems(t, b, map[string]string{"shop-web": "of-key of-root"})
	if text := b.Job("web").HCL; !strings.Contains(string(text), ":/certs/ca/root.pem:ro") || len(b.Problems)+len(r.reporter.snapshot().Detail.Problems) > 0 {
		t.Errorf("problems = %v and %v, job = %s", b.Problems, r.reporter.snapshot().Detail.Problems, text)
	}
}

func TestMisleadingStoredFilesAreReported(t *testing.T) {
	for _, c := range []struct {
		service string
		items   map[string]string
		want    string // "" means no problem
	}{
		{"volumes: ['./config.yml:/config.yml']", nil, "lacks ./config.yml, so a directory is mounted in its place"},
		{"volumes: ['./data:/data', './conf.d:/etc/conf.d', './.cache:/root/.cache', './db-16.4:/db-16.4']", nil, ""},
		{"env_file: [{path: opt.env, required: false}]", map[string]string{"opt.env": "A=1"}, "store it as ./opt.env"},
		{"env_file: env/app", map[string]string{"./env/app": "A=new", "env/app": "A=old"}, "./env/app and env/app have the same path"},
		{"env_file: env/app", map[string]string{"./env/app": "A=new", "env/app": ""}, ""},
		{"volumes: ['./Caddyfile:/etc/caddy/Caddyfile']", map[string]string{"Caddyfile": "text"}, "store it as ./Caddyfile"},
		{"command: x", map[string]string{"./removed.env": ""}, ""},
	} {
		r := newTestRun(t, writeSource(t, "compose.yaml", web+"    "+c.service), api.ProjectRunSpec{Env: c.items})
		d, err := r.open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		problems := fmt.Sprint(r.reporter.snapshot().Detail.Problems, d.(*services).in.Source.Translate(project.Record{}.Clone()).Problems)
		if !strings.Contains(problems, c.want) || c.want == "" && problems != "[] []" {
			t.Errorf("%s with %v: got %s, want %q", c.service, c.items, problems, c.want)
		}
	}
}

func TestEmptyStoredFileDoesNotHideACommittedOne(t *testing.T) {
	_, b := openStored(t, map[string]string{"./app.env": ""}, "app.env", "A=committed", "compose.yaml", web+"    env_file: app.env")
	expectItems(t, b, map[string]string{"shop-web": "committed"})
}
