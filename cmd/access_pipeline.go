// This file implements `cluster access pipeline`, which sets up JWT login for GitHub Actions and
// GitLab CI.

package cmd

import (
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// ciProvider is a CI service that issues each job an ID token that identifies its project.
type ciProvider struct {
	authMethod string // name of the ACL auth method
	site       string // base URL of its projects
	issuer     string
	// maps claims to value.project, value.ref and, if a ref does not show its type, value.kind
	claims         map[string]string
	branchSelector string // format of the selector that matches a branch
	hostedRunners  bool   // its runners are on the public internet
	file           string // name of the pipeline file
	renderFile     func(pipelineParams) string
}

// pipelineParams are the values in a generated pipeline file.
type pipelineParams struct {
	branch     string // "" means any branch
	login, run string // shell commands
}

// pipelineAudience is the audience of the CI jobs' ID tokens.
const pipelineAudience = "cluster"

// installCommand installs the CLI in a CI job that has Go.
const installCommand = "go install github.com/cluster/cluster/cmd/cluster@latest"

var githubProvider = ciProvider{authMethod: "github", hostedRunners: true, site: "https://github.com", issuer: "https://token.actions.githubusercontent.com",
	claims: map[string]string{"repository": "project", "ref": "ref"}, branchSelector: "value.ref == %q", file: ".github/workflows/deploy.yml",
	renderFile: func(p pipelineParams) string {
		on := "on: push"
		if p.branch != "" {
			on = fmt.Sprintf("on:\n  push:\n    branches: [%q]", p.branch)
		}
		return fmt.Sprintf(`%s
jobs:
  deploy:
    runs-on: ubuntu-latest
    permissions:
      id-token: write
      contents: read
    steps:
      - uses: actions/checkout@v4
      - run: |
          %s
          export PATH="$PATH:$(go env GOPATH)/bin"
          %s
          %s`, on, installCommand, p.login, p.run)
	}}

// gitlabProvider returns the provider for the GitLab instance at site.
func gitlabProvider(site string) ciProvider {
	return ciProvider{authMethod: "gitlab", site: site, issuer: site, claims: map[string]string{"project_path": "project", "ref": "ref", "ref_type": "kind"},
		branchSelector: "value.kind == \"branch\" and value.ref == %q", file: ".gitlab-ci.yml",
		renderFile: func(p pipelineParams) string {
			rules := ""
			if p.branch != "" {
				rules = fmt.Sprintf("\n  rules:\n    - if: $CI_COMMIT_BRANCH == %q", p.branch)
			}
			return fmt.Sprintf(`deploy:
  image: golang%s
  id_tokens:
    CLUSTER_LOGIN_TOKEN:
      aud: %s
  script:
    - %s
    - %s
    - %s`, rules, pipelineAudience, installCommand, p.login, p.run)
		}}
}

// parseCIProvider parses the value of -at.
func parseCIProvider(text string) (ciProvider, error) {
	switch text {
	case "github", githubProvider.site:
		return githubProvider, nil
	case "gitlab", "https://gitlab.com":
		f := gitlabProvider("https://gitlab.com")
		f.hostedRunners = true
		return f, nil
	}
	at, err := url.Parse(text)
	if err != nil || at.Host == "" || at.Scheme != "https" && at.Scheme != "http" {
		return ciProvider{}, cluster.Errorf(cluster.CodeInvalid, "read flag -at: expected github, gitlab or the URL of a self-managed GitLab, such as https://gitlab.example")
	}
	f := gitlabProvider(strings.TrimSuffix(text, "/"))
	f.authMethod = strings.NewReplacer(".", "-", ":", "-").Replace(at.Host)
	return f, nil
}

// projectPathPattern matches owner/name. GitLab groups can be nested.
var projectPathPattern = regexp.MustCompile(`^[\w.-]+(/[\w.-]+)+$`)

// projectFromFlags returns the project's path and its provider. -project can also be a web or Git
// URL.
func (c *cmdContext) projectFromFlags() (string, ciProvider, error) {
	text, site := c.String("project"), c.String("at")
	if rest, ok := strings.CutPrefix(text, "git@"); ok { // git@github.com:acme/shop.git
		text = "https://" + strings.Replace(rest, ":", "/", 1)
	}
	path := text
	if at, err := url.Parse(text); err == nil && at.Host != "" {
		path = strings.TrimSuffix(strings.Trim(at.Path, "/"), ".git")
		if !c.IsSet("at") {
			site = at.Scheme + "://" + at.Host
		}
	}
	f, err := parseCIProvider(site)
	if err != nil {
		return "", f, err
	}
	if elsewhere := path != text && !strings.HasPrefix(text, f.site+"/"); elsewhere || !projectPathPattern.MatchString(path) || f.authMethod == githubProvider.authMethod && strings.Count(path, "/") > 1 {
		return "", f, cluster.Errorf(cluster.CodeInvalid, "read flag -project %q: expected the owner and name of a project on %s, such as acme/shop", truncateInput(c.String("project")), f.site)
	}
	return path, f, nil
}

func (app *application) accessPipeline() *cli.Command {
	return app.newCommand(commandSpec{
		name: "pipeline", short: "let a CI pipeline deploy without a stored secret", args: "NAME", minArgs: 1, maxArgs: 1,
		long: "GitHub and GitLab issue each CI job an ID token that identifies its project and branch. The\n" +
			"cluster exchanges it for an ACL token that is valid for one hour and has the permissions of -may\n" +
			"(see `cluster access add -h`). For longer deployments, raise the limit with\n" +
			"`cluster acl auth-method update -max-token-ttl 3h github`.\n\n" +
			"The command creates an ACL auth method, a policy and a binding rule, and prints a pipeline file\n" +
			"that contains no secrets. `cluster access remove NAME` revokes the access.",
		example: "cluster access pipeline deploy-web -project acme/shop -branch main -may \"deploy web\"\n" +
			"cluster access pipeline deploy-web -project https://gitlab.example/acme/shop -may \"deploy web\" -namespace shop",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "project", Usage: "allow only CI jobs of `PROJECT`, such as acme/shop or its URL"},
			&cli.StringFlag{Name: "branch", Usage: "allow only CI jobs of `BRANCH` (default: all branches and tags)"},
			&cli.StringFlag{Name: "at", Value: "github", Usage: "CI `PROVIDER`: github, gitlab or the URL of a self-managed GitLab (default: github)"},
			&cli.StringFlag{Name: "may", Usage: "comma-separated `PERMISSIONS`, such as \"deploy web\""}},
		run: func(c *cmdContext) error {
			if c.String("project") == "" || c.String("may") == "" {
				return cluster.Errorf(cluster.CodeInvalid, "add pipeline %q: -project and -may are required, such as -project acme/shop -may \"deploy web\"", truncateInput(c.Args().First()))
			}
			g, err := c.grantFromFlags()
			if err != nil {
				return err
			}
			project, at, err := c.projectFromFlags()
			if err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			login, err := c.prepareGrant(client, g)
			if err != nil {
				return err
			}
			if c.hasNoTokens(client) {
				c.warnOfFirstToken(client, "the first login creates the cluster's first token. Registered jobs keep access to their variables; later jobs")
			}
			rule := &cluster.ACLBindingRule{Description: g.name, AuthMethod: at.authMethod, Selector: at.selector(project, c.String("branch")), BindType: cluster.ACLBindManagement}
			if g.rules != "" {
				rule.BindType, rule.BindName = cluster.ACLBindPolicy, g.name
			}
			err = c.applyGrant(client, g, func() error {
				if err := c.ensureAuthMethod(client, at); err != nil {
					return err
				}
				_, err := client.WriteBindingRule(c.ctx(), rule)
				return err
			})
			if err != nil {
				return err
			}
			of := project
			if branch := c.String("branch"); branch != "" {
				of += ", branch " + branch + ","
			}
			if at.hostedRunners && !slices.ContainsFunc(login.Addresses, mayBePublic) {
				c.out.Warn("the servers have private addresses (%s), which the hosted runners of %s cannot reach: use self-hosted runners, or set `advertise { http = \"ADDRESS\" }` "+
					"to a public address in the configuration of the servers and add the pipeline again", strings.Join(login.Addresses, ", "), at.site)
			}
			fmt.Fprintf(c.out.ErrOut, "CI jobs of %s now have access. To revoke it: cluster access remove %s\nBelow is a complete %s. It contains no secrets.\n\n",
				termfmt.Printable(of), shellQuote(g.name), at.file)
			c.out.Line("%s", at.renderFile(pipelineParams{branch: c.String("branch"), login: fmt.Sprintf("cluster login -method %s %s", at.authMethod, login.Text()), run: g.deployCommand()}))
			return nil
		},
	})
}

// mayBePublic reports whether the address might be reachable from the internet. Hostnames count as
// public, because they may resolve differently there.
func mayBePublic(address string) bool {
	host, _ := config.SplitAddress(address)
	ip, err := netip.ParseAddr(host)
	return err != nil || !ip.IsPrivate() && !ip.IsLoopback() && !ip.IsLinkLocalUnicast()
}

// deployCommand returns a sample command for a pipeline, based on the grant's first permission.
func (g grant) deployCommand() string {
	first, _, _ := strings.Cut(g.permissions, ",")
	verb, job, _ := strings.Cut(strings.TrimSpace(first), " ")
	if job == "" || strings.Contains(job, "*") {
		job = "web"
	}
	at := ""
	if g.namespace != cluster.DefaultNamespace {
		at = "-namespace " + shellQuote(g.namespace) + " "
	}
	switch verb {
	case "restart":
		return "cluster job restart " + at + job
	case "scale":
		return "cluster job scale " + at + job + " 2"
	}
	return "cluster job run " + at + job + ".hcl"
}

// selector returns a binding rule selector for the CI jobs of a project and branch. An empty branch
// matches all.
func (f ciProvider) selector(project, branch string) string {
	text := fmt.Sprintf("value.project == %q", project)
	if branch == "" {
		return text
	}
	if f.authMethod == githubProvider.authMethod {
		branch = "refs/heads/" + branch
	}
	return text + " and " + fmt.Sprintf(f.branchSelector, branch)
}

// ensureAuthMethod creates the provider's auth method if it does not exist.
func (c *cmdContext) ensureAuthMethod(client *api.Client, f ciProvider) error {
	known, _, err := client.AuthMethod(c.ctx(), f.authMethod, api.Query{})
	if err == nil {
		for claim, name := range f.claims {
			if known.Config.OIDCDiscoveryURL != f.issuer || known.Config.ClaimMappings[claim] != name {
				return cluster.Errorf(cluster.CodeConflict, "trust issuer %s: auth method %q already exists with different settings: see `cluster acl auth-method info %s`", f.issuer, f.authMethod, f.authMethod)
			}
		}
		return nil
	}
	if cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	_, err = client.WriteAuthMethod(c.ctx(), &cluster.ACLAuthMethod{Name: f.authMethod, Type: cluster.ACLMethodJWT, MaxTokenTTL: pipelineTokenTTL, TokenNameFormat: pipelineTokenNameFormat,
		Config: &cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: f.issuer, BoundAudiences: []string{pipelineAudience}, ClaimMappings: f.claims}})
	return err
}

// The name format and TTL of the tokens that CI jobs receive.
const (
	pipelineTokenNameFormat = "${value.project} at ${auth_method_name}"
	pipelineTokenTTL        = cluster.Lifetime(time.Hour) // long enough to monitor a large rolling update to its end
)

// deleteGeneratedAuthMethod deletes an auth method if ensureAuthMethod created it. The caller must
// check that no binding rule uses it.
func (c *cmdContext) deleteGeneratedAuthMethod(client *api.Client, method string) error {
	m, _, err := client.AuthMethod(c.ctx(), method, api.Query{})
	if err != nil || m.TokenNameFormat != pipelineTokenNameFormat {
		return ignoreNotFound(err)
	}
	return ignoreNotFound(client.DeleteAuthMethod(c.ctx(), method))
}
