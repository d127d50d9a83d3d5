// This file implements `cluster access add`, which creates an ACL policy, a token and a login
// token.

package accesscmd

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

func accessAdd(app *cli.App) *cli.Command {
	known := []string{}
	for _, phrase := range acl.Phrases() {
		known = append(known, fmt.Sprintf("  %-17s %s", phrase[0], phrase[1]))
	}
	return app.NewCommand(cli.Spec{
		Name: "add", Short: "grant a user remote access and print a login token for `cluster login`", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "-may takes a comma-separated list of permissions, which apply in the namespace of -namespace:\n\n" + strings.Join(known, "\n") + "\n\n" +
			"JOB is a job's ID, or a service of a deployed project, such as shop/web. Without it, a permission\n" +
			"applies to all jobs. \"manage projects\" does not include \"exec\" or \"read files\": add them if needed.\n\n" +
			"Treat the login token like a password and give it only to that user.\n" +
			"`cluster access remove NAME` revokes it on all servers immediately. The command creates an ACL\n" +
			"policy and an ACL token, both named NAME.",
		Example: "cluster access add deputy -may \"read logs,restart web\" -namespace shop\n" +
			"cluster access add ann -may \"manage projects,exec shop/web\"\ncluster access add laptop -may everything -ttl 90d",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
			&cli.StringFlag{Name: "may", Usage: "comma-separated `PERMISSIONS`, such as \"deploy web\""},
			cli.TTLFlag("ttl", "expire after `DURATION`, such as 12h, 90d or 2w (default: never)")},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			if c.String("may") == "" {
				return cluster.Errorf(cluster.CodeInvalid, "add access for %q: -may is required, such as -may \"read logs\": `cluster access add -h` lists the permissions", cli.TruncateInput(name))
			}
			if c.IsSet("ttl") && c.TTL("ttl") == 0 {
				return cluster.Errorf(cluster.CodeInvalid, "add access for %q: the token would expire immediately: omit -ttl for a token that never expires", cli.TruncateInput(name))
			}
			g, err := grantFromFlags(c)
			if err != nil {
				return err
			}
			login, err := prepareGrant(c, client, &g)
			if err != nil {
				return err
			}
			token := &cluster.ACLToken{Name: name, ExpirationTTL: cluster.Lifetime(c.TTL("ttl"))}
			g.bindToken(token)
			first := grants.HasNoTokens(c, client)
			var created *cluster.ACLToken
			if err := applyGrant(c, client, g, func() error { created, err = client.CreateToken(c.Ctx(), token); return err }); err != nil {
				return err
			}
			grants.Report(c, client, created, first)
			login.Secret = created.SecretID
			if g.rules != "" && g.namespace != cluster.DefaultNamespace && !strings.Contains(g.namespace, "*") {
				login.Namespace = g.namespace
			}
			return showLogin(c, g, created, login)
		},
	})
}

// grant is the access that the flags of `access add` or `access pipeline` request.
type grant struct {
	name, namespace string
	needsRemote     bool   // the user cannot work on a node
	permissions     string // the value of -may
	rules           string // the policy rules; "" means full access, which needs no policy
}

// description returns the permissions and their namespace as text.
func (g grant) description() string {
	if g.rules == "" {
		return "everything"
	}
	return g.permissions + namespaceSeparator + g.namespace
}

// policy returns the policy of a grant that has rules.
func (g grant) policy() *cluster.ACLPolicy {
	return &cluster.ACLPolicy{Name: g.name, Description: g.description(), Rules: g.rules}
}

// bindToken gives a token the grant's permissions.
func (g grant) bindToken(t *cluster.ACLToken) {
	if t.Type, t.Policies = cluster.ACLTokenManagement, nil; g.rules != "" {
		t.Type, t.Policies = cluster.ACLTokenClient, []string{g.name}
	}
}

// bindRule makes a binding rule issue tokens with the grant's permissions.
func (g grant) bindRule(r *cluster.ACLBindingRule) {
	if r.BindType, r.BindName = cluster.ACLBindManagement, ""; g.rules != "" {
		r.BindType, r.BindName = cluster.ACLBindPolicy, g.name
	}
}

func grantFromFlags(c *cli.Context) (grant, error) {
	return grantIn(c, c.Args().First(), c.Namespace(cluster.DefaultNamespace))
}

// grantIn returns the grant of -may for a user in a namespace.
func grantIn(c *cli.Context, name, namespace string) (grant, error) {
	g := grant{name: name, namespace: namespace, permissions: strings.Join(strings.Fields(c.String("may")), " ")}
	if g.name == cluster.AnonymousPolicy { // applyGrant would overwrite the anonymous policy
		return g, cluster.Errorf(cluster.CodeInvalid, "grant access to %q: that policy name is reserved for local users without a token: choose another name, "+
			"or set their permissions with `cluster acl policy apply %[1]s FILE`", g.name)
	}
	rules, everything, err := acl.Rules(g.permissions, g.namespace)
	if everything && c.IsSet("namespace") {
		err = cluster.Errorf(cluster.CodeInvalid, "grant access to %q: \"everything\" applies to all namespaces: omit -namespace, or use -may \"manage projects\"", cli.TruncateInput(g.name))
	}
	g.rules = rules
	return g, err
}

// namespaceSeparator separates the permissions from the namespace in a grant's description, which
// is also the description of the policy that applyGrant writes.
const namespaceSeparator = " in "

// prepareGrant validates and resolves the grant, frees its name and returns a login without a secret.
func prepareGrant(c *cli.Context, client *api.Client, g *grant) (link.Login, error) {
	all, err := grants.ListGrantees(c, client) // first, so that an unauthorized caller gets a permission error
	if err != nil {
		return link.Login{}, err
	}
	if err := checkNamespace(c, client, *g); err != nil {
		return link.Login{}, err
	}
	login, err := newLogin(c, client)
	if err != nil {
		return link.Login{}, err
	}
	if len(login.Addresses) == 0 && g.needsRemote {
		return link.Login{}, cluster.Errorf(cluster.CodeRejected, "add access: no server accepts remote connections yet: %s", enableRemoteAccess)
	}
	if err := freeGranteeName(c, client, g.name, all); err != nil {
		return link.Login{}, err
	}
	return login, g.resolveNames(c, client)
}

// checkNamespace rejects a namespace that does not exist. A pattern with * is accepted, because it
// can match future namespaces.
func checkNamespace(c *cli.Context, client *api.Client, g grant) error {
	if g.rules == "" || g.namespace == cluster.DefaultNamespace || strings.Contains(g.namespace, "*") {
		return nil
	}
	list, _, err := client.Namespaces(c.Ctx(), api.Query{})
	if err != nil {
		return err
	}
	names := make([]string, len(list))
	for i, ns := range list {
		if names[i] = ns.Name; ns.Name == g.namespace {
			return nil
		}
	}
	hint := fmt.Sprintf("create it with `cluster namespace apply %s`", cli.ShellQuote(g.namespace))
	if suggestion := cli.ClosestMatch(g.namespace, names); suggestion != "" {
		hint = fmt.Sprintf("did you mean %q? Otherwise %s", suggestion, hint)
	}
	return cluster.Errorf(cluster.CodeNotFound, "grant access to %q: namespace %q not found: %s", cli.TruncateInput(g.name), cli.TruncateInput(g.namespace), hint)
}

// applyGrant writes the grant's policy and calls bind to attach it to a token or binding rule.
func applyGrant(c *cli.Context, client *api.Client, g grant, bind func() error) error {
	if g.rules == "" {
		return bind()
	}
	if err := client.WritePolicy(c.Ctx(), g.policy()); err != nil {
		return err
	}
	err := bind()
	if err != nil {
		_ = client.DeletePolicy(c.Ctx(), g.name) // the policy is unused; bind's error is the one to report
	}
	return err
}

const enableRemoteAccess = "add this line to the configuration of the servers and reload them (systemctl reload cluster):\n\n" +
	"  addresses { http = \"0.0.0.0\" }\n\nRemote requests then require HTTPS and a token"

// newLogin returns a login without a secret for the servers that accept remote connections. It has
// no addresses if none does.
func newLogin(c *cli.Context, client *api.Client) (link.Login, error) {
	view, err := client.ClusterView(c.Ctx())
	if err != nil {
		return link.Login{}, err
	}
	var login link.Login
	for _, s := range view.Servers {
		if s.HTTPS != "" && s.Status != "left" {
			login.Addresses = append(login.Addresses, s.HTTPS)
		}
	}
	if len(login.Addresses) == 0 || len(view.Authority) != sha256.Size {
		return link.Login{}, nil
	}
	login.Authority = [sha256.Size]byte(view.Authority)
	return login, nil
}

func showLogin(c *cli.Context, g grant, created *cluster.ACLToken, login link.Login) error {
	output := display.LoginOutput{Token: created}
	if len(login.Addresses) > 0 {
		output.Login = login.Text()
	} else {
		fmt.Fprintf(c.Out.ErrOut, "Warning: the token works only on the nodes, because no server accepts remote connections. For `cluster login`, %s. "+
			"Then run `cluster access remove %s` and this command again.\n", enableRemoteAccess, cli.ShellQuote(g.name))
	}
	if c.WantsStructured() {
		return c.PrintStructured(output)
	}
	until := ""
	if created.ExpirationTime != nil {
		until = "; expires " + c.Out.Timestamp(created.ExpirationTime.UnixNano())
	}
	if output.Login == "" {
		fmt.Fprintf(c.Out.ErrOut, "Token for %s (permissions: %s%s). On a node, set CLUSTER_TOKEN to:\n", g.name, g.description(), until)
		c.Out.Line("%s", created.SecretID)
		return nil
	}
	fmt.Fprintf(c.Out.ErrOut, "Login token for %s (permissions: %s%s). On the user's computer, run: cluster login -\n", g.name, g.description(), until)
	display.PrintTokenAddresses(c, login.Addresses)
	c.Out.Line("%s", login.Text())
	return nil
}
