// This file renders Helm charts and kustomizations with the user's own helm, kustomize or kubectl.

package kubecmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

// helmFlags are passed on to `helm template`.
var helmFlags = []string{"repo", "version", "values", "set"}

func renderFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "kustomize", Aliases: []string{"k"}, Usage: "render the kustomization in `DIR` with your kustomize, or else kubectl"},
		&cli.StringFlag{Name: "chart", Usage: "render `CHART` with your helm, as the release that --project names"},
		&cli.StringFlag{Name: "repo", Usage: "find the chart in the repository at `URL`"},
		&cli.StringFlag{Name: "version", Usage: "use the chart's `VERSION` (default: the latest)"},
		&cli.StringSliceFlag{Name: "values", KeepSpace: true, Usage: "read the chart's values from `FILE` (repeatable)"},
		&cli.StringSliceFlag{Name: "set", KeepSpace: true, Usage: "set a value of the chart: `KEY=VALUE` (repeatable)"},
	}
}

// checkSourceFlags requires one of -f, -k and --chart.
func (s *session) checkSourceFlags() error {
	files, kustomization, chart := len(s.StringSlice("filename")) > 0, s.String("kustomize") != "", s.String("chart") != ""
	switch i := slices.IndexFunc(helmFlags, s.IsSet); {
	case chart && files:
		return errors.New("-f reads manifests, so it cannot be combined with --chart: pass the chart's values with --values")
	case kustomization && (files || chart):
		return errors.New("use only one of -f, -k and --chart")
	case !chart && i >= 0:
		return fmt.Errorf("--%s needs a Helm chart: name it with --chart", helmFlags[i])
	case !files && !kustomization && !chart:
		return errors.New("specify a file, a directory or - with -f, a kustomization with -k, or a chart with --chart")
	case !files && s.Bool("recursive"):
		return errors.New("-R reads the subdirectories of -f: omit it")
	case chart && s.String("project") == "":
		return errors.New("a chart needs the name of its release, which is also its project: specify it with -p")
	}
	return nil
}

func (s *session) renderKustomization(dir string) ([]byte, error) {
	for _, command := range [][2]string{{"kustomize", "build"}, {"kubectl", "kustomize"}} {
		if _, err := exec.LookPath(command[0]); err == nil {
			return runRenderer(s.Ctx(), nil, s.App.Stderr, command[0], command[1], "--", dir)
		}
	}
	return nil, fmt.Errorf("render %s: neither kustomize nor kubectl is in PATH: install one, or pass the rendered manifests with -f", dir)
}

// renderChart renders an upgrade if the project is installed. Charts that look up their passwords in an
// upgrade fail without an API server. They are rendered as an installation, and keep their stored Secrets.
func (s *session) renderChart(chart, namespace string) (_ []byte, err error) {
	if _, err := exec.LookPath("helm"); err != nil {
		return nil, fmt.Errorf("render %s: helm is not in PATH: install it, or pass the rendered manifests with -f", chart)
	}
	release, flags := s.String("project"), []string{"template", "--api-versions=" + strings.Join(kube.APIVersions(), ","), "--namespace=" + namespace}
	for _, name := range helmFlags {
		values := s.StringSlice(name)
		if s.IsSet(name) && values == nil {
			values = []string{s.String(name)}
		}
		for _, value := range values {
			flags = append(flags, "--"+name+"="+value)
		}
	}
	var input []byte // it may be needed twice
	if slices.Contains(s.StringSlice("values"), "-") {
		if input, err = io.ReadAll(s.Stdin()); err != nil {
			return nil, fmt.Errorf("read the chart's values: %w", err)
		}
	}
	render := func(stderr io.Writer, more ...string) ([]byte, error) {
		return runRenderer(s.Ctx(), input, stderr, "helm", slices.Concat(flags, more, []string{"--", release, chart})...)
	}
	installed := false
	if s.deployer.Client != nil {
		if installed, err = s.deployer.IsInstalled(s.Ctx(), namespace, release); err != nil {
			return nil, err
		}
	}
	if !installed {
		return render(s.App.Stderr)
	}
	var stderr bytes.Buffer
	if rendered, err := render(&stderr, "--is-upgrade"); err == nil {
		_, err = stderr.WriteTo(s.App.Stderr)
		return rendered, err
	}
	rendered, err := render(s.App.Stderr)
	if err == nil {
		reason := strings.Join(strings.Fields(stderr.String()), " ")
		s.warnOnce(fmt.Sprintf("the chart does not render as an upgrade, so it is rendered as an installation, and its Secrets keep their stored values. Helm reported: %.300s", reason))
	}
	return rendered, err
}

// warnOfUnrendered names the objects of a release that `helm upgrade` would delete. Pruning can keep Secrets.
func (s *session) warnOfUnrendered(release string) {
	var left []string
	for _, n := range s.plan.Namespaces {
		for _, o := range n.Objects() {
			if o.Project == release && o.IsFromChart() && !o.Applied && !o.IsKept() && !o.IsHook() && o.Kind != kube.Secret {
				left = append(left, o.Ref.String())
			}
		}
	}
	if len(left) > 0 {
		s.warnOnce(fmt.Sprintf("the chart no longer renders these objects, but they stay in effect until you pass --prune: %s", strings.Join(left, ", ")))
	}
}

// runRenderer returns a program's standard output. Its error names only the first argument, because the
// others can have passwords.
func runRenderer(ctx context.Context, input []byte, stderr io.Writer, program string, args ...string) (output []byte, _ error) {
	command := exec.CommandContext(ctx, program, args...)
	command.Stdin, command.Stderr = bytes.NewReader(input), stderr
	stdout, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err == nil {
		output, err = io.ReadAll(io.LimitReader(stdout, manifest.MaxBytes+1)) // the manifests' reader reports the excess
		_, _ = io.Copy(io.Discard, stdout)
		err = errors.Join(err, command.Wait())
	}
	if err != nil {
		return nil, fmt.Errorf("run `%s %s`: %w: if it needs other flags, run it yourself and pipe its output into -f -", program, args[0], err)
	}
	return output, nil
}
