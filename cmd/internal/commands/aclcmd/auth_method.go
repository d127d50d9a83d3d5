// This file implements `cluster acl auth-method`.

package aclcmd

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func showMethod(c *cli.Context, m *cluster.ACLAuthMethod) error {
	if c.WantsStructured() {
		return c.PrintStructured(m)
	}
	c.Out.Pairs([]cli.Pair{{Key: "Name", Value: m.Name}, {Key: "Type", Value: m.Type}, {Key: "Locality", Value: m.TokenLocality}, {Key: "Max Token TTL", Value: time.Duration(m.MaxTokenTTL).String()},
		{Key: "Token Name Format", Value: m.TokenNameFormat}, {Key: "Default", Value: strconv.FormatBool(m.Default)}})
	text, err := json.Marshal(m.Config)
	if err != nil {
		return err
	}
	var settings map[string]any
	if err := json.Unmarshal(text, &settings); err != nil {
		return err
	}
	pairs := []cli.Pair{}
	for name, value := range settings {
		if text := formatSetting(value); text != "" {
			pairs = append(pairs, cli.Pair{Key: name, Value: text})
		}
	}
	lists.Sort(pairs, func(a, b cli.Pair) int { return strings.Compare(a.Key, b.Key) })
	c.Out.Heading("Auth Method Config")
	c.Out.Pairs(pairs)
	return nil
}

// formatSetting formats a setting on one line. It returns "" for a null, false or empty value.
func formatSetting(value any) string {
	switch value := value.(type) {
	case nil:
		return ""
	case string:
		return strings.ReplaceAll(strings.TrimSpace(value), "\n", " ")
	case bool:
		if !value {
			return ""
		}
		return "true"
	}
	text, err := json.Marshal(value)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// methodFlags returns the flags that configure an auth method.
func methodFlags() []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
		&cli.StringFlag{Name: "type", Usage: "method `TYPE`: JWT for programs with a provider's token, or OIDC for users with a browser"},
		cli.TTLFlag("max-token-ttl", "issued tokens expire after `DURATION`, such as 15m or 1d"),
		&cli.StringFlag{Name: "token-locality", Usage: "token `LOCALITY`: local or global (no effect: there is only one region)"},
		&cli.StringFlag{Name: "token-name-format", Usage: "name `FORMAT` of issued tokens, such as 'ci of ${value.project}'"},
		&cli.BoolFlag{Name: "default", Usage: "make this the default method of its type"},
		&cli.StringFlag{Name: "config", Usage: "method configuration as `JSON`, @FILE or - for standard input"}}
}

// applyMethodFlags updates m from the flags. Keys of -config are merged into its configuration.
func applyMethodFlags(c *cli.Context, m *cluster.ACLAuthMethod) (*cluster.ACLAuthMethod, error) {
	if err := readMethodConfig(c, m); err != nil {
		return nil, err
	}
	for name, field := range map[string]*string{"type": &m.Type, "token-locality": &m.TokenLocality, "token-name-format": &m.TokenNameFormat} {
		if c.IsSet(name) {
			*field = c.String(name)
		}
	}
	cli.ApplyFlag(c, "max-token-ttl", &m.MaxTokenTTL, cluster.Lifetime(c.TTL("max-token-ttl")))
	cli.ApplyFlag(c, "default", &m.Default, c.Bool("default"))
	return m, nil
}

// readMethodConfig applies -config, which is a configuration or a whole method as -json prints it.
func readMethodConfig(c *cli.Context, m *cluster.ACLAuthMethod) error {
	given := c.String("config")
	if given == "" {
		return nil
	}
	if name, file := strings.CutPrefix(given, "@"); file || given == "-" {
		text, err := cli.ReadText(c, name)
		if err != nil {
			return fmt.Errorf("read flag -config: %w", err)
		}
		given = text
	}
	if m.Config == nil {
		m.Config = new(cluster.ACLAuthMethodConfig)
	}
	var into any = m.Config
	var whole struct{ Config json.RawMessage }
	if json.Unmarshal([]byte(given), &whole) == nil && whole.Config != nil {
		into = m
	}
	name := m.Name
	if err := specfile.DecodeStrictly([]byte(given), into); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read flag -config: %w", err)
	}
	if name != "" { // the name on the command line takes precedence
		m.Name = name
	}
	return nil
}

func methodCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "create", Short: "create an auth method for an identity provider",
		Long: "An auth method grants nothing without binding rules. ClaimMappings maps the claims of the\n" +
			"provider's tokens to value.NAME, and ListClaimMappings maps list claims to list.NAME, for use in\n" +
			"binding rules. Secrets are encrypted at rest and never displayed.",
		Example: "cluster acl auth-method create -name ci -type JWT -max-token-ttl 15m -config @gitlab.json\n" +
			"cluster acl auth-method create -name sso -type OIDC -max-token-ttl 8h -default -config @sso.json",
		Flags: append(methodFlags(), &cli.StringFlag{Name: "name", Usage: "`NAME` of the auth method"}),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			m, err := applyMethodFlags(c, &cluster.ACLAuthMethod{Name: c.String("name")})
			if err != nil {
				return err
			}
			method, err := client.WriteAuthMethod(c.Ctx(), m)
			if err != nil {
				return err
			}
			return showMethod(c, method)
		},
	})
}

func methodUpdate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "update", Short: "update an auth method", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "Settings that you omit, including keys of -config, are unchanged. Tokens that were already\n" +
			"issued are not affected.",
		Example: "cluster acl auth-method update -max-token-ttl 1h ci\ncluster acl auth-method update -config '{\"BoundAudiences\": [\"shop\"]}' ci",
		Flags:   methodFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			m, _, err := client.AuthMethod(c.Ctx(), c.Args().First(), api.Query{})
			if err == nil {
				m, err = applyMethodFlags(c, m)
			}
			if err != nil {
				return err
			}
			method, err := client.WriteAuthMethod(c.Ctx(), m)
			if err != nil {
				return err
			}
			return showMethod(c, method)
		},
	})
}

func methodList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list auth methods", Example: "cluster acl auth-method list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.ACLMethodsList.Path, "No ACL auth methods found", (*api.Client).AuthMethods, []string{"Name", "Type", "Default"}, func(m api.AuthMethodStub) []string {
			return []string{m.Name, m.Type, strconv.FormatBool(m.Default)}
		}),
	})
}

func methodInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show an auth method, without its secrets", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster acl auth-method info ci",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			m, _, err := client.AuthMethod(c.Ctx(), c.Args().First(), api.Query{})
			if err != nil {
				return err
			}
			return showMethod(c, m)
		},
	})
}

func methodDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete an auth method and its binding rules", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long:    "Tokens that were already issued stay valid until they expire or are deleted.",
		Example: "cluster acl auth-method delete ci",
		Run:     cli.DeleteAction((*api.Client).DeleteAuthMethod, "ACL auth method %s successfully deleted"),
	})
}
