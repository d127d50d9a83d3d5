// This file implements `cluster access pipeline`, which sets up JWT login for GitHub Actions and
// GitLab CI.

package accesscmd

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

func accessPipeline(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "pipeline", Short: "let a CI pipeline deploy without a stored secret", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "GitHub and GitLab issue each CI job an ID token that identifies its project and branch. The\n" +
			"cluster exchanges it for an ACL token that is valid for one hour and has the permissions of -may\n" +
			"(see `cluster access add -h`). For longer deployments, raise the limit with\n" +
			"`cluster acl auth-method update -max-token-ttl 3h METHOD`, with the method in the pipeline file.\n\n" +
			"The access is bound to the project's immutable ID, so that a later owner of the same name cannot\n" +
			"use it. Without -project-id, the first CI job that logs in sets that ID.\n\n" +
			"The command creates an ACL auth method, a policy and a binding rule, and prints a pipeline file\n" +
			"that contains no secrets. `cluster access remove NAME` revokes the access.",
		Example: "cluster access pipeline deploy-web -project acme/shop -branch main -may \"deploy web\"\n" +
			"cluster access pipeline deploy-web -project https://gitlab.example/acme/shop -may \"deploy web\" -namespace shop",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "project", Usage: "allow only CI jobs of `PROJECT`, such as acme/shop or its URL"},
			&cli.StringFlag{Name: "project-id", Usage: "numeric `ID` of the repository or project (default: that of its other pipelines, or of the first login)"},
			&cli.StringFlag{Name: "branch", Usage: "allow only CI jobs of `BRANCH` (default: all branches and tags)"},
			&cli.StringFlag{Name: "at", Usage: "CI `PROVIDER`: github, gitlab or the URL of a self-managed GitLab (default: by the URL in -project, or github)"},
			&cli.StringFlag{Name: "may", Usage: "comma-separated `PERMISSIONS`, such as \"deploy web\""}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.String("project") == "" || c.String("may") == "" {
				return cluster.Errorf(cluster.CodeInvalid, "add pipeline %q: -project and -may are required, such as -project acme/shop -may \"deploy web\"", cli.TruncateInput(c.Args().First()))
			}
			g, err := grantFromFlags(c)
			if err != nil {
				return err
			}
			project, at, err := parseProject(c.String("project"), c.String("at"))
			if err != nil {
				return err
			}
			id := c.String("project-id")
			if strings.Trim(id, "0123456789") != "" {
				return cluster.Errorf(cluster.CodeInvalid, "read flag -project-id %q: expected a number: GitLab shows it in the project's settings, and for GitHub run `gh api repos/%s --jq .id`", cli.TruncateInput(id), project)
			}
			g.needsRemote = true
			login, err := prepareGrant(c, client, &g)
			if err != nil {
				return err
			}
			if grants.HasNoTokens(c, client) {
				grants.WarnOfFirstToken(c, client, "the first login creates the cluster's first token. Registered jobs keep access to their variables; later jobs")
			}
			rule := &cluster.ACLBindingRule{Description: g.name}
			g.bindRule(rule)
			var audience string
			err = applyGrant(c, client, g, func() (err error) {
				if rule.AuthMethod, audience, err = ensureAuthMethod(c, client, at, login); err != nil {
					return err
				}
				if id == "" {
					if id, err = inheritProjectID(c, client, rule.AuthMethod, project); err != nil {
						return err
					}
				}
				rule.Selector = at.selector(project, id, c.String("branch"))
				_, err = client.WriteBindingRule(c.Ctx(), rule)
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
				c.Out.Warn("the servers have private addresses (%s), which the hosted runners of %s cannot reach: use self-hosted runners, or set `advertise { http = \"ADDRESS\" }` "+
					"to a public address in the configuration of the servers and add the pipeline again", strings.Join(login.Addresses, ", "), at.site)
			}
			fmt.Fprintf(c.Out.ErrOut, "CI jobs of %s now have access. To revoke it: cluster access remove %s\nBelow is a complete %s. It contains no secrets.\n\n",
				termfmt.Printable(of), cli.ShellQuote(g.name), at.file)
			c.Out.Line("%s", at.renderFile(pipelineParams{branch: c.String("branch"), method: rule.AuthMethod, audience: audience, login: login.Text(), run: g.deployCommand()}))
			return nil
		},
	})
}

// inheritProjectID returns the ID to which another pipeline binds the project, or "".
func inheritProjectID(c *cli.Context, client *api.Client, method, project string) (string, error) {
	all, err := grants.ListGrantees(c, client)
	id, pipeline := knownProjectID(all, method, project)
	if id != "" {
		fmt.Fprintf(c.Out.ErrOut, "Using project ID %s of pipeline %s. If the project was recreated, remove both pipelines and add them again.\n",
			termfmt.Printable(id), termfmt.Printable(pipeline))
	}
	return id, err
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
		at = "-namespace " + cli.ShellQuote(g.namespace) + " "
	}
	switch verb {
	case "manage": // projects
		return strings.TrimSpace("cluster up " + at)
	case "restart":
		return "cluster job restart " + at + job
	case "launch":
		return "cluster job dispatch " + at + job
	case "scale":
		return "cluster job scale " + at + job + " 2"
	}
	return "cluster job run " + at + job + ".hcl"
}

// sharedAudience is the audience that version 0.2.0 used for all clusters. A token with it is valid
// at every cluster that trusts the project.
const sharedAudience = "cluster"

// ensureAuthMethod returns the provider's auth method and its audience, and creates the method if
// necessary. A method that accepts the shared audience is left to its existing rules, and new ones
// get a second method.
func ensureAuthMethod(c *cli.Context, client *api.Client, p ciProvider, login link.Login) (name, audience string, err error) {
	method := &cluster.ACLAuthMethod{Type: cluster.ACLMethodJWT, MaxTokenTTL: pipelineTokenTTL, TokenNameFormat: pipelineTokenNameFormat,
		Config: &cluster.ACLAuthMethodConfig{OIDCDiscoveryURL: p.issuer, BoundAudiences: []string{fmt.Sprintf("cluster-%x", login.Authority[:8])}, ClaimMappings: p.claims}}
	for _, name := range []string{p.name, p.name + "-v2"} {
		known, _, err := client.AuthMethod(c.Ctx(), name, api.Query{})
		switch {
		case cluster.CodeOf(err) == cluster.CodeNotFound:
			method.Name = cmp.Or(method.Name, name)
		case err != nil:
			return "", "", err
		case known.Config.OIDCDiscoveryURL != p.issuer:
			return "", "", methodConflict(p, name)
		case p.acceptsNewRules(known.Config):
			return name, known.Config.BoundAudiences[0], nil
		default:
			method.MaxTokenTTL = known.MaxTokenTTL
		}
	}
	if method.Name == "" {
		return "", "", methodConflict(p, p.name+"-v2")
	}
	_, err = client.WriteAuthMethod(c.Ctx(), method)
	return method.Name, method.Config.BoundAudiences[0], err
}

// acceptsNewRules reports whether an auth method maps the provider's claims, and accepts only
// tokens that were issued for this cluster.
func (p ciProvider) acceptsNewRules(config *cluster.ACLAuthMethodConfig) bool {
	for claim, name := range p.claims {
		if config.ClaimMappings[claim] != name {
			return false
		}
	}
	return len(config.BoundAudiences) > 0 && !slices.Contains(config.BoundAudiences, sharedAudience)
}

func methodConflict(p ciProvider, name string) error {
	return cluster.Errorf(cluster.CodeConflict, "trust issuer %s: auth method %q already exists with different settings: see `cluster acl auth-method info %[2]s`", p.issuer, name)
}

// The name format and TTL of the tokens that CI jobs receive.
const (
	pipelineTokenNameFormat = "${value.project} at ${auth_method_name}"
	pipelineTokenTTL        = cluster.Lifetime(time.Hour) // long enough to monitor a large rolling update to its end
)

// deleteGeneratedAuthMethod deletes an auth method if ensureAuthMethod created it. The caller must
// check that no binding rule uses it.
func deleteGeneratedAuthMethod(c *cli.Context, client *api.Client, method string) error {
	m, _, err := client.AuthMethod(c.Ctx(), method, api.Query{})
	if err != nil || m.TokenNameFormat != pipelineTokenNameFormat {
		return ignoreNotFound(err)
	}
	return ignoreNotFound(client.DeleteAuthMethod(c.Ctx(), method))
}
