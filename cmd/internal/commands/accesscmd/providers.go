// This file describes the CI providers of `cluster access pipeline`, and parses project URLs.

package accesscmd

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/server/acl"
)

// ciProvider is a CI service that issues each job an ID token that identifies its project.
type ciProvider struct {
	name   string // of its ACL auth method, unless that is taken
	site   string // base URL of its projects
	issuer string
	// maps claims to value.project, value.project_id, value.ref and, if a ref does not show its
	// type, value.kind
	claims         map[string]string
	branchSelector func(branch string) string
	hostedRunners  bool   // its runners are on the public internet
	file           string // name of the pipeline file
	renderFile     func(pipelineParams) string
}

// pipelineParams are the values in a generated pipeline file.
type pipelineParams struct {
	branch           string // "" means any branch
	method, audience string
	login            string // the login token, without a secret
	run              string // a shell command
}

// installCommand installs the CLI in a CI job that has Go.
const installCommand = "go install github.com/cluster/cluster/cmd/cluster@latest"

// The kinds of provider, and their public sites.
const (
	kindGitHub, githubHost = "github", "github.com"
	kindGitLab, gitlabHost = "gitlab", "gitlab.com"
)

// methodNameOf returns the auth method name for a self-managed provider.
func methodNameOf(site *url.URL) string {
	return strings.NewReplacer(".", "-", ":", "-").Replace(site.Host)
}

// githubProvider returns the provider for github.com or a GitHub Enterprise site.
func githubProvider(site *url.URL) ciProvider {
	p := ciProvider{name: methodNameOf(site), site: site.String(), issuer: site.String() + "/_services/token", file: ".github/workflows/deploy.yml",
		claims:         map[string]string{"repository": "project", "repository_id": acl.ProjectIDValue, "ref": "ref"},
		branchSelector: func(branch string) string { return fmt.Sprintf("value.ref == %q", "refs/heads/"+branch) }}
	switch {
	case site.Host == githubHost:
		p.name, p.issuer, p.hostedRunners = kindGitHub, "https://token.actions.githubusercontent.com", true
	case strings.HasSuffix(site.Host, ".ghe.com"):
		p.issuer, p.hostedRunners = "https://token.actions."+site.Host, true
	}
	runner := "self-hosted"
	if p.hostedRunners {
		runner = "ubuntu-latest"
	}
	p.renderFile = func(params pipelineParams) string {
		on := "on: push"
		if params.branch != "" {
			on = fmt.Sprintf("on:\n  push:\n    branches: [%q]", params.branch)
		}
		return fmt.Sprintf(`%s
jobs:
  deploy:
    runs-on: %s
    permissions:
      id-token: write
      contents: read
    steps:
      - uses: actions/checkout@v4
      - run: |
          %s
          export PATH="$PATH:$(go env GOPATH)/bin"
          cluster login -method %s -audience %s %s
          %s`, on, runner, installCommand, params.method, params.audience, params.login, params.run)
	}
	return p
}

// gitlabProvider returns the provider for gitlab.com or a self-managed GitLab.
func gitlabProvider(site *url.URL) ciProvider {
	p := ciProvider{name: methodNameOf(site), site: site.String(), issuer: site.String(), file: ".gitlab-ci.yml",
		claims:         map[string]string{"project_path": "project", "project_id": acl.ProjectIDValue, "ref": "ref", "ref_type": "kind"},
		branchSelector: func(branch string) string { return fmt.Sprintf("value.kind == \"branch\" and value.ref == %q", branch) }}
	if site.Host == gitlabHost {
		p.name, p.hostedRunners = kindGitLab, true
	}
	p.renderFile = func(params pipelineParams) string {
		rules := ""
		if params.branch != "" {
			rules = fmt.Sprintf("\n  rules:\n    - if: $CI_COMMIT_BRANCH == %q", params.branch)
		}
		return fmt.Sprintf(`deploy:
  image: golang%s
  id_tokens:
    CLUSTER_LOGIN_TOKEN:
      aud: %s
  script:
    - %s
    - cluster login -method %s %s
    - %s`, rules, params.audience, installCommand, params.method, params.login, params.run)
	}
	return p
}

// selector returns a binding rule selector for the CI jobs of a project. An empty branch matches
// all, and an empty ID is filled in at the first login.
func (p ciProvider) selector(project, id, branch string) string {
	text := projectSelector(project)
	if branch != "" {
		text += " and " + p.branchSelector(branch)
	}
	return text + " and " + acl.ProjectIDSelector(id)
}

// knownProjectID returns the ID to which another pipeline of the auth method binds the project, and
// that pipeline's name. They are "" if there is no such pipeline.
func knownProjectID(all []grants.Grantee, method, project string) (id, pipeline string) {
	for _, g := range all {
		if g.Rule != nil && g.Rule.AuthMethod == method && strings.HasPrefix(g.Rule.Selector, projectSelector(project)+" and ") {
			if id := acl.PinnedProjectID(g.Rule.Selector); id != "" {
				return id, g.Name
			}
		}
	}
	return "", ""
}

func projectSelector(project string) string { return fmt.Sprintf("value.project == %q", project) }

// unsupportedGitHosts are public Git hosts that are neither GitHub nor GitLab.
var unsupportedGitHosts = []string{"codeberg.org", "bitbucket.org", "gitea.com", "git.sr.ht", "dev.azure.com"}

// projectPathPattern matches owner/name. GitLab groups can be nested.
var projectPathPattern = regexp.MustCompile(`^[\w.-]+(/[\w.-]+)+$`)

// parseProject returns a project's path and its provider, from the values of -project and -at. The
// project can also be a web or Git URL. at is "" if the flag is not set.
func parseProject(project, at string) (string, ciProvider, error) {
	site, path := splitProjectURL(project)
	kind := at
	switch {
	case at != "" && at != kindGitHub && at != kindGitLab:
		given, err := url.Parse(strings.TrimSuffix(at, "/"))
		if err != nil || given.Host == "" || given.Scheme != "https" && given.Scheme != "http" {
			return "", ciProvider{}, cluster.Errorf(cluster.CodeInvalid, "read flag -at: expected github, gitlab or the URL of a self-managed GitLab, such as https://gitlab.example")
		}
		if site != nil && site.Hostname() != given.Hostname() {
			return "", ciProvider{}, invalidProject(project, given.String())
		}
		if site != nil { // GitLab can be installed below a path
			path = strings.TrimPrefix(strings.TrimPrefix("/"+path, given.Path+"/"), "/")
		}
		if site, kind = given, kindGitLab; given.Host == githubHost || strings.HasSuffix(given.Host, ".ghe.com") {
			kind = kindGitHub
		}
	case site == nil:
		kind = cmp.Or(at, kindGitHub)
		site = &url.URL{Scheme: "https", Host: kind + ".com"}
	case site.Host == githubHost && at == kindGitLab, site.Host == gitlabHost && at == kindGitHub:
		return "", ciProvider{}, invalidProject(project, "https://"+at+".com")
	case at == "" && strings.Contains(path, "/-/"):
		kind = kindGitLab
	case at == "":
		kind = kindOfHost(site.Hostname())
	}
	const otherwise = "for other CI systems, create a login token with `cluster access add` and store it as a CI secret"
	switch {
	case slices.Contains(unsupportedGitHosts, site.Hostname()):
		return "", ciProvider{}, cluster.Errorf(cluster.CodeInvalid, "add pipeline: %s is neither GitHub nor GitLab: %s", site.Host, otherwise)
	case kind == "":
		return "", ciProvider{}, cluster.Errorf(cluster.CodeInvalid, "add pipeline: cannot tell which software %s runs: add -at gitlab, or -at github for GitHub Enterprise; %s", cli.TruncateInput(site.Host), otherwise)
	}
	provider := gitlabProvider(site)
	path, _, _ = strings.Cut(path, "/-/") // a page of the project
	if kind == kindGitHub {
		provider = githubProvider(site)
		if parts := strings.Split(path, "/"); len(parts) > 2 && !strings.Contains(project, ":") {
			return "", ciProvider{}, invalidProject(project, provider.site)
		} else if len(parts) > 2 {
			path = parts[0] + "/" + parts[1]
		}
	}
	if path = strings.TrimSuffix(path, ".git"); !projectPathPattern.MatchString(path) {
		return "", ciProvider{}, invalidProject(project, provider.site)
	}
	return path, provider, nil
}

// splitProjectURL returns the web site and the path of a project's web or Git URL. The site is nil
// if the text is only a path.
func splitProjectURL(text string) (site *url.URL, path string) {
	if rest, ok := strings.CutPrefix(text, "git@"); ok { // git@github.com:acme/shop.git
		text = "ssh://" + strings.Replace(rest, ":", "/", 1)
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return nil, text
	}
	site = &url.URL{Scheme: u.Scheme, Host: strings.ToLower(u.Host)}
	if u.Scheme != "http" && u.Scheme != "https" { // the port is that of SSH
		site.Scheme, site.Host = "https", site.Hostname()
	}
	if public := strings.TrimPrefix(site.Host, "www."); public == githubHost || public == gitlabHost {
		site.Scheme, site.Host = "https", public
	}
	return site, strings.Trim(u.Path, "/")
}

// kindOfHost returns the kind of provider that a host's name shows, or "".
func kindOfHost(host string) string {
	switch {
	case strings.Contains(host, kindGitLab):
		return kindGitLab
	case strings.Contains(host, kindGitHub), strings.HasSuffix(host, ".ghe.com"):
		return kindGitHub
	}
	return ""
}

func invalidProject(project, site string) error {
	return cluster.Errorf(cluster.CodeInvalid, "read flag -project %q: expected the owner and name of a project on %s, such as acme/shop", cli.TruncateInput(project), site)
}
