// This file tests the projects whose images are private, or arrive late.

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// logIn runs `cluster registry login` for the private registry on a node.
func (c *gitCluster) logIn(t *testing.T, node string) error {
	n := c.Named(node)
	cmd := n.Program(t.Context(), "registry", "login", "-username", "ci", "-password-stdin", c.host.at(privateRegistryPort))
	cmd.Stdin = strings.NewReader(gitPassword)
	if _, stderr, err := n.Run(t.Context(), cmd); err != nil {
		return fmt.Errorf("%w: %s", err, stderr)
	}
	return nil
}

func (p *gitProject) testLateBaseImage(t *testing.T) {
	testhost.Slow(t)
	before := p.versions(t)
	commit := p.deploy(t, "new base", map[string]string{"api/Dockerfile": strings.Replace(shopFiles["api/Dockerfile"], ":1.0", ":late", 1)})
	if run := p.expectRun(t, commit, api.RunRejected); run.Awaits != api.CauseImage {
		t.Fatalf("the rejection awaits %q: %s", run.Awaits, run.Message)
	}
	p.host.pushImage(t, "late", "late")
	p.await(t, "a retry", func(project *api.Project) bool { return runsOf(project, commit)[0].State == api.RunSucceeded })
	p.expectNewVersions(t, before, "api", 1)
}

const pullSecretManifests = `
apiVersion: v1
kind: Secret
metadata: {name: registry}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: '{"auths": {"GITHOST:` + privateRegistryPort + `": {"username": "ci", "password": "` + gitPassword + `"}}}'}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      imagePullSecrets: [{name: registry}]
      containers: [{name: main, image: "GITHOST:` + privateRegistryPort + `/secret:latest", command: [sleep, "3600"]}]
`

// testPrivateImageUpdate pins, checks and updates an image with a pull secret, and then one with a login.
func (c *gitCluster) testPrivateImageUpdate(t *testing.T) {
	testhost.Slow(t)
	update := func(name, file, content, job string) {
		repository := "http://" + c.host.at("5000") + "/v2/" + name + "/"
		c.host.pushImageTo(t, repository, "latest", "one")
		p, commit := c.addProject(t, name, api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}}, map[string]string{file: content})
		defer c.cli(t, "project", "remove", "-yes", name)
		p.expectRun(t, commit, api.RunSucceeded)
		digest := c.host.pushImageTo(t, repository, "latest", "two")
		c.cli(t, "project", "updates", "-check", name)
		if project := p.read(t); len(project.UncheckedImages) > 0 || !slices.ContainsFunc(project.Updates, func(u api.ImageUpdate) bool { return u.NewDigest == digest }) {
			t.Fatalf("project %s has the updates %+v and the unchecked images %+v, want %s", name, project.Updates, project.UncheckedImages, digest)
		}
		c.cli(t, "project", "updates", "-apply", name)
		p.expectRun(t, p.deploy(t, "keeps the new digest", map[string]string{"README": "text"}), api.RunSucceeded)
		waitUntil(t, "the new image of "+name, func(ctx context.Context) error {
			version, err := c.Named("c").CLI(ctx, "alloc", "exec", "-job", job, "cat", "/version")
			if err == nil && version != "two" {
				err = errors.New(version)
			}
			return err
		})
	}
	update("secret", "deploy/app.yaml", pullSecretManifests, "app")

	mustSucceed(t, c.logIn(t, "c"))
	defer c.cli(t, "registry", "logout", c.host.at(privateRegistryPort))
	update("login", "deploy/compose.yaml", strings.Replace(sleeperService, "5000/base:1.0", privateRegistryPort+"/login", 1), "login-app")
}
