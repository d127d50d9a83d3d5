package projectrun

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestInputsAreWhatTheProjectReads(t *testing.T) {
	for format, files := range map[string]map[string]string{
		"Compose": {
			"app/compose.yaml": "include: [../shared/db.yaml]\nservices:\n  web: {build: src, env_file: web.env, volumes: ['./ro:/ro:ro', './rw:/rw']}\n",
			"shared/db.yaml":   "services:\n  db:\n    image: db", "app/src/Dockerfile": "FROM scratch", "app/src/main": "",
			"app/web.env": "PASSWORD=", "app/ro/file": "", "app/rw/file": "",
		},
		"manifests": {"app/a.yaml": configMap + "data:\n  key: value"},
	} {
		files["app/README"], files["other/file"] = "", ""
		var pairs []string
		for name, text := range files {
			pairs = append(pairs, name, text)
		}
		root := writeSource(t, pairs...)
		open := func(held string) (digest string, err error) {
			r := newTestRun(t, root, api.ProjectRunSpec{Kind: api.RunSync, Source: api.SourceGit, HeldInputs: []string{held},
				Settings: api.ProjectSettings{Git: &api.GitSource{Path: "app"}}})
			_, err = r.open(t.Context())
			return r.reporter.snapshot().Inputs, err
		}
		held, err := open("")
		if err != nil || held == "" {
			t.Fatalf("%s: got the digest %q and the error %v", format, held, err)
		}
		for _, name := range slices.Sorted(maps.Keys(files)) {
			suffix := cmp.Or(map[string]string{"app/compose.yaml": "  more: {image: more}"}[name], "2")
			if err := os.WriteFile(name, []byte(files[name]+suffix), 0o644); err != nil {
				t.Fatal(err)
			}
			held, err = open(held)
			if unread := name == "app/README" || name == "other/file"; errors.Is(err, errUnchanged) != unread || !unread && err != nil {
				t.Errorf("%s: after a change of %s, the error is %v", format, name, err)
			}
		}
	}
}

func TestOnlyRejectionsWithOutsideCausesAreRetried(t *testing.T) {
	refusal := func(code project.ProblemCode) error {
		return &project.InvalidError{Problems: []project.Problem{{Code: code, Fatal: true}}}
	}
	for name, c := range map[string]struct {
		inputs inputs
		err    error
		want   api.RejectionCause
	}{
		"missing image":      {inputs{digest: "d"}, refusal(project.ProblemImage), api.CauseImage},
		"missing base image": {inputs{digest: "d"}, &imagebuild.BuildError{MissingImage: true}, api.CauseImage},
		"failed build":       {inputs{digest: "d"}, &imagebuild.BuildError{}, ""},
		"rejected login":     {inputs{}, refusal(project.ProblemLoginRejected), api.CauseCluster},
		"login of a build":   {inputs{digest: "d"}, &imagebuild.BuildError{LoginRejected: true}, api.CauseCluster},
		"port in use":        {inputs{digest: "d"}, refusal(project.ProblemPortInUse), api.CauseCluster},
		"unsupported key":    {inputs{digest: "d", invalid: true}, refusal(""), ""},
		"unreadable files":   {inputs{}, errors.New("invalid YAML"), ""},
	} {
		if got := (&run{spec: api.ProjectRunSpec{Kind: api.RunSync}, inputs: c.inputs}).causeOf(c.err); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
