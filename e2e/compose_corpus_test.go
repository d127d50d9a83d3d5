package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
)

// corpusAgentConfig allows everything that real projects ask for.
const corpusAgentConfig = `plugin "docker" {
  config {
    engine           = "built-in"
    allow_privileged = true
    allow_caps       = ["all"]
    volumes { enabled = true }
  }
}
`

const (
	corpusNodes    = 6 // each is a cluster, which runs one project at a time
	corpusMinShare = 0.9
	standInImage   = "stand-in:1"
)

// TestComposeCorpusStarts deploys and removes the real projects in $CLUSTER_COMPOSE_CORPUS, one per
// directory. Nothing of theirs runs: an override file replaces each image and command with a sleeping
// BusyBox, and moves host paths into a scratch directory.
func TestComposeCorpusStarts(t *testing.T) {
	testhost.Slow(t)
	skipIfShort(t)
	corpus := os.Getenv("CLUSTER_COMPOSE_CORPUS")
	if corpus == "" {
		t.Skip("CLUSTER_COMPOSE_CORPUS is not set")
	}
	dir, err := os.MkdirTemp("", "corpus") // t.TempDir is too long for socket paths
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { fleet.Unmount(dir); os.RemoveAll(dir) })
	script, _ := filepath.Abs("testdata/compose/images")
	prepare := exec.Command("sh", "-ec", `chmod 755 .; cp -rL "$0" projects; sh "$1" shell`, corpus, script)
	prepare.Dir, prepare.Env = dir, append(os.Environ(), "GOARCH="+runtime.GOARCH)
	if out, err := prepare.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	projects, _ := filepath.Glob(filepath.Join(dir, "projects/*/*compose.y*ml"))
	if len(projects) == 0 {
		t.Fatalf("%s has no projects", corpus)
	}
	queue := make(chan string, len(projects))
	for _, file := range projects {
		queue <- file
	}
	close(queue)

	hosts := fleet.New(t, fleet.Config{Dir: dir, Program: binaries.cluster, Env: []string{"HOME=" + filepath.Join(dir, "home")}})
	var mu sync.Mutex
	var failures []string
	var workers sync.WaitGroup
	defer workers.Wait()
	for i := range corpusNodes {
		node, err := startCorpusNode(t.Context(), hosts, fmt.Sprint("n", i), filepath.Join(dir, "shell.tar"))
		if err != nil {
			t.Fatal(err)
		}
		workers.Go(func() {
			for file := range queue {
				if err := startProject(t.Context(), node, file); err != nil {
					mu.Lock()
					failures = append(failures, fmt.Sprintf("%s: %.600v", filepath.Base(filepath.Dir(file)), err))
					mu.Unlock()
				}
			}
		})
	}
	workers.Wait()
	slices.Sort(failures)
	started := len(projects) - len(failures)
	t.Logf("%s\n%d of %d projects start", strings.Join(failures, "\n"), started, len(projects))
	if float64(started) < corpusMinShare*float64(len(projects)) {
		t.Errorf("fewer than %.0f%% of the projects start", 100*corpusMinShare)
	}
}

func startCorpusNode(ctx context.Context, hosts *fleet.Fleet, name, image string) (*fleet.Node, error) {
	node, err := hosts.Node(name)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(node.Dir, "agent.hcl"), []byte(corpusAgentConfig), 0o644); err != nil {
		return nil, err
	}
	if err := node.Start(fleet.Both, "-bootstrap"); err != nil {
		return nil, err
	}
	if err := node.Ready(ctx); err != nil {
		return nil, err
	}
	_, err = node.CLI(ctx, "image", "push", "-detach", "-file", image, standInImage)
	return node, err
}

// startProject returns an error unless all services become healthy, and `down -v` removes them.
func startProject(ctx context.Context, node *fleet.Node, file string) error {
	options, err := cli.NewProjectOptions([]string{file}, cli.WithEnvFiles(), cli.WithDotEnv)
	if err != nil {
		return err
	}
	project, err := options.LoadProject(ctx)
	if err != nil {
		return err
	}
	text, err := standInOverride(project, project.WorkingDir+".host")
	if err != nil {
		return err
	}
	override := filepath.Join(project.WorkingDir, "stand-in.yaml")
	if err := os.WriteFile(override, text, 0o644); err != nil {
		return err
	}
	for _, v := range project.Volumes {
		if v.External {
			_, _ = node.CLI(ctx, "volume", "create", "-name", v.Name) // `up` reports a missing one
		}
	}
	compose := func(args ...string) error {
		_, stderr, err := node.Run(ctx, node.Program(ctx, append([]string{"compose", "-f", file, "-f", override}, args...)...))
		if _, cause, found := strings.Cut(stderr, "Error: "); found {
			return fmt.Errorf("%s: %s", args[0], strings.Join(strings.Fields(cause), " "))
		}
		return err
	}
	err = compose("up", "--wait-timeout", "120")
	if failure := compose("down", "-v", "--yes"); err == nil {
		err = failure
	}
	return err
}

// standInOverride returns the override file for a project. It keeps the name of the Docker socket, so
// projects that need an engine fail as they would on these nodes.
func standInOverride(project *types.Project, hostRoot string) ([]byte, error) {
	oneShots := map[string]bool{}
	for _, s := range project.Services {
		for name, d := range s.DependsOn {
			oneShots[name] = oneShots[name] || d.Condition == types.ServiceConditionCompletedSuccessfully
		}
	}
	services := map[string]any{}
	for name, s := range project.Services {
		override := map[string]any{"image": standInImage, "build": "!reset", "entrypoint": []string{"/bin/sleep"}, "command": []string{"3600"}, "stop_signal": "SIGKILL"}
		if oneShots[name] {
			override["command"] = []string{"0"}
		}
		if s.HealthCheck != nil {
			override["healthcheck"] = map[string]any{"test": []string{"CMD", "/bin/true"}}
		}
		if strings.Trim(s.User, "0123456789:") != "" { // a name that only the real image has
			override["user"] = "app"
		}
		var volumes []any
		for _, v := range s.Volumes {
			if device := project.Volumes[v.Source].DriverOpts["device"]; v.Type == types.VolumeTypeVolume && filepath.IsAbs(device) {
				v.Type, v.Source = types.VolumeTypeBind, device
			}
			if v.Type != types.VolumeTypeBind || strings.HasPrefix(v.Source, project.WorkingDir+"/") || v.Source == project.WorkingDir || v.Source == "/etc/localtime" {
				continue
			}
			source := filepath.Join(hostRoot, v.Source)
			if info, err := os.Stat(v.Source); err == nil && info.Mode().IsRegular() {
				if err := os.MkdirAll(filepath.Dir(source), 0o755); err != nil {
					return nil, err
				}
				if err := os.WriteFile(source, nil, 0o644); err != nil {
					return nil, err
				}
			}
			volumes = append(volumes, map[string]any{"type": "bind", "source": source, "target": v.Target, "read_only": v.ReadOnly, "bind": map[string]any{"create_host_path": true}})
		}
		if volumes != nil {
			override["volumes"] = volumes
		}
		services[name] = override
	}
	text, err := json.Marshal(map[string]any{"services": services})
	return []byte(strings.ReplaceAll(string(text), `"!reset"`, " !reset null ")), err
}
