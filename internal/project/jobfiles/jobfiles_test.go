package jobfiles

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// job returns a job file whose task has the body. It declares the variable password.
func job(body string) string {
	return `variable "password" { default = "none" }
job "web" {
  group "web" {
    task "app" {
      driver = "docker"
      ` + body + `
    }
  }
}`
}

const image = `config { image = "app:1" }` + "\n"

// translate loads pairs of names and contents. Files that end in .txt are only written.
func translate(t testing.TB, record project.Record, password string, files ...string) *project.Bundle {
	t.Helper()
	o := Options{Name: "shop", Namespace: "prod", Root: t.TempDir(), Values: map[string]string{"password": password, "unused": "app"}}
	o.Dir = o.Root
	for pair := range slices.Chunk(files, 2) {
		file := filepath.Join(o.Root, pair[0])
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(pair[1]), 0o644); err != nil {
			t.Fatal(err)
		}
		if filepath.Ext(file) != ".txt" {
			o.Files = append(o.Files, pair[0])
		}
	}
	p, err := Load(o)
	if err != nil {
		t.Fatal(err)
	}
	return p.Translate(record.Clone())
}

func onlyJob(t testing.TB, b *project.Bundle) *cluster.Job {
	t.Helper()
	if len(b.Jobs) != 1 || len(b.Problems) > 0 {
		t.Fatalf("the bundle has %d jobs and the problems %v, want one job", len(b.Jobs), b.Problems)
	}
	decoded, err := cluster.DecodeJob(b.Jobs[0].HCL)
	if err == nil {
		err = decoded.Validate().Err()
	}
	if err != nil {
		t.Fatal(err)
	}
	return decoded
}

func TestTranslationFollowsRecord(t *testing.T) {
	record := project.Record{Images: map[string]project.Image{"app:1": {Reference: "app:1@sha256:abc"}}, Revisions: map[string]int{"web": 3}}
	b := translate(t, record, "hunter2", "deploy/web.nomad", job(image+`env { A = file("near.txt") }`+"\n"+`meta { b = file("top.txt") }`),
		"deploy/near.txt", "near", "top.txt", "top")
	j := onlyJob(t, b)
	task := project.Tasks(j)[0]
	if j.Namespace != "prod" || j.Meta[project.MetaProject] != "shop" || j.Meta[project.MetaRevision] != "3" ||
		task.Config["image"] != "app:1@sha256:abc" || task.Env["A"] != "near" || task.Meta["b"] != "top" || b.Jobs[0].Images[0].Name != "app:1" {
		t.Errorf("job = %s", b.Jobs[0].HCL)
	}
}

func TestValuesStayOutOfJob(t *testing.T) {
	b := translate(t, project.Record{SecretVersions: map[string]int{"web": 2}}, "hunter2", "web.nomad", job(`
      config {
        image = "app:1"
        args  = ["--password=${var.password}"]
      }
      env { URL = "db://u:${var.password}@${NOMAD_IP_db}" }
      template {
        destination = "local/conf"
        data        = "{{ env \"A\" }} ${var.password}"
      }`), "prod.vars.hcl", "password = \"overridden\"\nother = 1")
	j := onlyJob(t, b)
	if got := project.Tasks(j)[0].Env["URL"]; strings.Contains(string(b.Jobs[0].HCL), "hunter2") || got != "db://u:${secret.project.var.password.v2}@${NOMAD_IP_db}" {
		t.Errorf("job = %s, want references in place of the value", b.Jobs[0].HCL)
	}
	if keys := project.UsedItems(j); len(keys) != 1 || b.Jobs[0].Items[keys[0]].Value != "hunter2" {
		t.Errorf("the job uses %q of the items %v", keys, b.Jobs[0].Items)
	}
}

func TestValueThatStaysInJobIsReported(t *testing.T) {
	b := translate(t, project.Record{}, "hunter2hunter2", "web.nomad", job(image+"meta { a = var.password }"))
	if len(b.Problems) != 1 || b.Problems[0].Fatal || strings.Contains(b.Problems[0].Text, "hunter") {
		t.Errorf("problems = %v, want a warning without the value", b.Problems)
	}
}

func wantProblem(t *testing.T, want string, files ...string) {
	t.Helper()
	b := translate(t, project.Record{}, "hunter2", files...)
	if !slices.ContainsFunc(b.Problems, func(p project.Problem) bool { return p.Fatal && strings.Contains(p.String(), want) }) {
		t.Errorf("problems = %v, want %q", b.Problems, want)
	}
}

func TestFunctionsWithRandomResultsAreRefused(t *testing.T) {
	for _, call := range []string{"uuidv4()", `bcrypt("x")`} {
		wantProblem(t, "the same file must always produce the same job", "web.nomad", job(image+"env { A = "+call+" }"))
	}
	wantProblem(t, "web.nomad:7: ", "web.nomad", job(image+"env { A = timestamp() }"))
}

func TestEncryptedInputIsRefused(t *testing.T) {
	const value = "ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"
	const file = `{"password": "` + value + `", "sops": {"mac": "` + value + `"}}`
	wantProblem(t, "prod.vars.json:1: Encrypted variable file", "web.nomad", job(image), "prod.vars.json", file)
	wantProblem(t, "encrypted with SOPS", "web.nomad", file)
	wantProblem(t, "encrypted with SOPS", "web.nomad", job(image+`env { A = "`+value+`" }`))
	wantProblem(t, "encrypted with SOPS", "web.nomad", job(image+"template {\ndestination = \"local/a\"\ndata = file(\"a.txt\")\n}"), "a.txt", file)
}

func TestJobsMustBelongToProject(t *testing.T) {
	with := func(attribute string) string { return strings.Replace(job(image), "  group", attribute+"\n  group", 1) }
	wantProblem(t, `web.nomad:3: the job is in namespace "other"`, "web.nomad", with(`namespace = "other"`))
	wantProblem(t, "the meta key compose_project", "web.nomad", with(`meta { compose_project = "other" }`))
	wantProblem(t, `b.nomad: a.nomad also defines job "web"`, "a.nomad", job(image), "b.nomad", job(image))
}

func FuzzReplacedValueExpandsToText(f *testing.F) {
	f.Add("a ${hunter2} hunter2 $hunter2 ${", "hunter2")
	f.Fuzz(func(t *testing.T, text, value string) {
		p := protector{&jobFile{values: map[string]string{"v": value}}, &project.Job{Items: map[string]project.Item{}}, 0}
		if got := p.replace(text, "${", "}", func(key string) string { return p.job.Items[key].Value }); got != text {
			t.Errorf("%q expands to %q", text, got)
		}
	})
}
