// This file implements `cluster access add`, which creates an ACL policy, a token and a login
// token.

package cmd

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/urfave/cli/v2"
)

func (app *application) accessAdd() *cli.Command {
	known := []string{}
	for _, phrase := range acl.Phrases() {
		known = append(known, fmt.Sprintf("  %-17s %s", phrase[0], phrase[1]))
	}
	return app.newCommand(commandSpec{
		name: "add", short: "grant a user remote access and print a login token for `cluster login`", args: "NAME", minArgs: 1, maxArgs: 1,
		long: "-may takes a comma-separated list of permissions, which apply in the namespace of -namespace:\n\n" + strings.Join(known, "\n") + "\n\n" +
			"Treat the login token like a password and give it only to that user.\n" +
			"`cluster access remove NAME` revokes it on all servers immediately. The command creates an ACL\n" +
			"policy and an ACL token, both named NAME.",
		example: "cluster access add deputy -may \"read logs,restart web\" -namespace shop\ncluster access add laptop -may everything -ttl 90d",
		flags: []cli.Flag{jsonFlag(), templateFlag(),
			&cli.StringFlag{Name: "may", Usage: "comma-separated `PERMISSIONS`, such as \"deploy web\""},
			ttlFlag("ttl", "expire after `DURATION`, such as 12h, 90d or 2w (default: never)")},
		run: func(c *cmdContext) error {
			name := c.Args().First()
			if c.String("may") == "" {
				return cluster.Errorf(cluster.CodeInvalid, "add access for %q: -may is required, such as -may \"read logs\": `cluster access add -h` lists the permissions", truncateInput(name))
			}
			if c.IsSet("ttl") && c.ttl("ttl") == 0 {
				return cluster.Errorf(cluster.CodeInvalid, "add access for %q: the token would expire immediately: omit -ttl for a token that never expires", truncateInput(name))
			}
			g, err := c.grantFromFlags()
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
			token := &cluster.ACLToken{Name: name, ExpirationTTL: cluster.Lifetime(c.ttl("ttl"))}
			g.bindToken(token)
			first := c.hasNoTokens(client)
			var created *cluster.ACLToken
			if err := c.applyGrant(client, g, func() error { created, err = client.CreateToken(c.ctx(), token); return err }); err != nil {
				return err
			}
			c.reportGrants(client, created, first)
			login.Secret = created.SecretID
			if g.rules != "" && g.namespace != cluster.DefaultNamespace && !strings.Contains(g.namespace, "*") {
				login.Namespace = g.namespace
			}
			return c.showLogin(g, created, login)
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

func (c *cmdContext) grantFromFlags() (grant, error) {
	return c.grantIn(c.Args().First(), c.namespace(cluster.DefaultNamespace))
}

// grantIn returns the grant of -may for a user in a namespace.
func (c *cmdContext) grantIn(name, namespace string) (grant, error) {
	g := grant{name: name, namespace: namespace, permissions: strings.Join(strings.Fields(c.String("may")), " ")}
	if g.name == cluster.AnonymousPolicy { // applyGrant would overwrite the anonymous policy
		return g, cluster.Errorf(cluster.CodeInvalid, "grant access to %q: that policy name is reserved for local users without a token: choose another name, "+
			"or set their permissions with `cluster acl policy apply %[1]s FILE`", g.name)
	}
	rules, everything, err := acl.Rules(g.permissions, g.namespace)
	if everything && c.IsSet("namespace") {
		err = cluster.Errorf(cluster.CodeInvalid, "grant access to %q: \"everything\" applies to all namespaces: omit -namespace, or use -may deploy", truncateInput(g.name))
	}
	g.rules = rules
	return g, err
}

// namespaceSeparator separates the permissions from the namespace in a grant's description, which
// is also the description of the policy that applyGrant writes.
const namespaceSeparator = " in "

// prepareGrant validates the grant, frees its name and returns a login without a secret.
func (c *cmdContext) prepareGrant(client *api.Client, g grant) (link.Login, error) {
	all, err := c.listGrantees(client) // first, so that an unauthorized caller gets a permission error
	if err != nil {
		return link.Login{}, err
	}
	if err := c.checkNamespace(client, g); err != nil {
		return link.Login{}, err
	}
	login, err := c.newLogin(client)
	if err != nil {
		return link.Login{}, err
	}
	if len(login.Addresses) == 0 && g.needsRemote {
		return link.Login{}, cluster.Errorf(cluster.CodeRejected, "add access: no server accepts remote connections yet: %s", enableRemoteAccess)
	}
	if err := c.freeGranteeName(client, g.name, all); err != nil {
		return link.Login{}, err
	}
	return login, c.warnUnknownJobs(client, g)
}

// warnUnknownJobs warns about jobs that the permissions name but that do not exist. They may be
// misspelled, or not registered yet. It rejects words that are clearly not meant as a job.
func (c *cmdContext) warnUnknownJobs(client *api.Client, g grant) error {
	var existing, known []string
	for _, phrase := range acl.Phrases() {
		if words := strings.TrimSuffix(phrase[0], " [JOB]"); strings.Contains(words, " ") {
			known = append(known, words)
		}
	}
	for entry := range strings.SplitSeq(g.permissions, ",") {
		entry = strings.TrimSpace(entry)
		name := acl.JobOf(entry)
		if name == "" || strings.Contains(name+g.namespace, "*") {
			continue
		}
		if existing == nil {
			list, _, err := client.Jobs(c.ctx(), api.Query{Namespace: g.namespace})
			if err != nil {
				return err
			}
			existing = []string{}
			for _, job := range list {
				existing = append(existing, job.ID)
			}
		}
		if slices.Contains(existing, name) {
			continue
		}
		if slices.Contains([]string{"read secrets", "read variables", "read vars"}, entry) {
			return cluster.Errorf(cluster.CodeInvalid, "invalid permission %q: it would apply to a job named %q, and -may has no permission for variables: "+
				"write a policy with a variables block, and apply it with `cluster acl policy apply`", entry, name)
		}
		hint, verb := "", strings.TrimSuffix(entry, name)
		if suggestion := cluster.Nearest(entry, known); suggestion != "" {
			hint = fmt.Sprintf(": did you mean %q?", suggestion)
		} else if suggestion := closestMatch(name, existing); suggestion != "" {
			hint = fmt.Sprintf(": did you mean %q?", verb+suggestion)
		}
		if hint != "" {
			hint += fmt.Sprintf(" If so, correct it with `cluster access update %s -may …`", shellQuote(g.name))
		}
		c.out.Warn("job %q does not exist in namespace %q yet%s", name, g.namespace, hint)
	}
	return nil
}

// checkNamespace rejects a namespace that does not exist. A pattern with * is accepted, because it
// can match future namespaces.
func (c *cmdContext) checkNamespace(client *api.Client, g grant) error {
	if g.rules == "" || g.namespace == cluster.DefaultNamespace || strings.Contains(g.namespace, "*") {
		return nil
	}
	list, _, err := client.Namespaces(c.ctx(), api.Query{})
	if err != nil {
		return err
	}
	names := make([]string, len(list))
	for i, ns := range list {
		if names[i] = ns.Name; ns.Name == g.namespace {
			return nil
		}
	}
	hint := fmt.Sprintf("create it with `cluster namespace apply %s`", shellQuote(g.namespace))
	if suggestion := closestMatch(g.namespace, names); suggestion != "" {
		hint = fmt.Sprintf("did you mean %q? Otherwise %s", suggestion, hint)
	}
	return cluster.Errorf(cluster.CodeNotFound, "grant access to %q: namespace %q not found: %s", truncateInput(g.name), truncateInput(g.namespace), hint)
}

// applyGrant writes the grant's policy and calls bind to attach it to a token or binding rule.
func (c *cmdContext) applyGrant(client *api.Client, g grant, bind func() error) error {
	if g.rules == "" {
		return bind()
	}
	if err := client.WritePolicy(c.ctx(), g.policy()); err != nil {
		return err
	}
	err := bind()
	if err != nil {
		_ = client.DeletePolicy(c.ctx(), g.name) // the policy is unused; bind's error is the one to report
	}
	return err
}

const enableRemoteAccess = "add this line to the configuration of the servers and reload them (systemctl reload cluster):\n\n" +
	"  addresses { http = \"0.0.0.0\" }\n\nRemote requests then require HTTPS and a token"

// newLogin returns a login without a secret for the servers that accept remote connections. It has
// no addresses if none does.
func (c *cmdContext) newLogin(client *api.Client) (link.Login, error) {
	view, err := client.ClusterView(c.ctx())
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

// accessAddOutput is the output of `access add -json`.
type accessAddOutput struct {
	Login string // the login token for `cluster login`, including the secret; "" without remote access
	Token *cluster.ACLToken
}

func (c *cmdContext) showLogin(g grant, created *cluster.ACLToken, login link.Login) error {
	output := accessAddOutput{Token: created}
	if len(login.Addresses) > 0 {
		output.Login = login.Text()
	} else {
		fmt.Fprintf(c.out.ErrOut, "Warning: the token works only on the nodes, because no server accepts remote connections. For `cluster login`, %s. "+
			"Then run `cluster access remove %s` and this command again.\n", enableRemoteAccess, shellQuote(g.name))
	}
	if c.wantsStructured() {
		return c.printStructured(output)
	}
	until := ""
	if created.ExpirationTime != nil {
		until = "; expires " + c.out.Timestamp(created.ExpirationTime.UnixNano())
	}
	if output.Login == "" {
		fmt.Fprintf(c.out.ErrOut, "Token for %s (permissions: %s%s). On a node, set CLUSTER_TOKEN to:\n", g.name, g.description(), until)
		c.out.Line("%s", created.SecretID)
		return nil
	}
	fmt.Fprintf(c.out.ErrOut, "Login token for %s (permissions: %s%s). On the user's computer, run: cluster login -\n", g.name, g.description(), until)
	c.printTokenAddresses(login.Addresses)
	c.out.Line("%s", login.Text())
	return nil
}
