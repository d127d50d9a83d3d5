// This file implements `cluster acl auth-method`.

package cmd

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (c *cmdContext) showMethod(m *cluster.ACLAuthMethod, err error) error {
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		return c.printStructured(m)
	}
	c.out.pairs([]pair{{"Name", m.Name}, {"Type", m.Type}, {"Locality", m.TokenLocality}, {"Max Token TTL", time.Duration(m.MaxTokenTTL).String()},
		{"Token Name Format", m.TokenNameFormat}, {"Default", strconv.FormatBool(m.Default)}})
	text, err := json.Marshal(m.Config)
	if err != nil {
		return err
	}
	var settings map[string]any
	if err := json.Unmarshal(text, &settings); err != nil {
		return err
	}
	pairs := []pair{}
	for name, value := range settings {
		if text := formatSetting(value); text != "" {
			pairs = append(pairs, pair{name, text})
		}
	}
	slices.SortFunc(pairs, func(a, b pair) int { return strings.Compare(a.key, b.key) })
	c.out.Heading("Auth Method Config")
	c.out.pairs(pairs)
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
	return []cli.Flag{jsonFlag(), templateFlag(),
		&cli.StringFlag{Name: "type", Usage: "method `TYPE`: JWT for programs with a provider's token, or OIDC for users with a browser"},
		ttlFlag("max-token-ttl", "issued tokens expire after `DURATION`, such as 15m or 1d"),
		&cli.StringFlag{Name: "token-locality", Usage: "token `LOCALITY`: local or global (no effect: there is only one region)"},
		&cli.StringFlag{Name: "token-name-format", Usage: "name `FORMAT` of issued tokens, such as 'ci of ${value.project}'"},
		&cli.BoolFlag{Name: "default", Usage: "make this the default method of its type"},
		&cli.StringFlag{Name: "config", Usage: "method configuration as `JSON`, @FILE or - for standard input"}}
}

// applyMethodFlags updates m from the flags. Keys of -config are merged into its configuration.
func (c *cmdContext) applyMethodFlags(m *cluster.ACLAuthMethod) (*cluster.ACLAuthMethod, error) {
	if err := c.readMethodConfig(m); err != nil {
		return nil, err
	}
	for name, field := range map[string]*string{"type": &m.Type, "token-locality": &m.TokenLocality, "token-name-format": &m.TokenNameFormat} {
		if c.IsSet(name) {
			*field = c.String(name)
		}
	}
	if c.IsSet("max-token-ttl") {
		m.MaxTokenTTL = cluster.Lifetime(c.ttl("max-token-ttl"))
	}
	if c.IsSet("default") {
		m.Default = c.Bool("default")
	}
	return m, nil
}

// readMethodConfig applies -config, which is a configuration or a whole method as -json prints it.
func (c *cmdContext) readMethodConfig(m *cluster.ACLAuthMethod) error {
	given := c.String("config")
	if given == "" {
		return nil
	}
	if name, file := strings.CutPrefix(given, "@"); file || given == "-" {
		text, err := readText(c, name)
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
	if err := decodeStrictly([]byte(given), into); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read flag -config: %w", err)
	}
	if name != "" { // the name on the command line takes precedence
		m.Name = name
	}
	return nil
}

func (app *application) methodCreate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "create", short: "create an auth method for an identity provider",
		long: "An auth method grants nothing without binding rules. ClaimMappings maps the claims of the\n" +
			"provider's tokens to value.NAME, and ListClaimMappings maps list claims to list.NAME, for use in\n" +
			"binding rules. Secrets are encrypted at rest and never displayed.",
		example: "cluster acl auth-method create -name ci -type JWT -max-token-ttl 15m -config @gitlab.json\n" +
			"cluster acl auth-method create -name sso -type OIDC -max-token-ttl 8h -default -config @sso.json",
		flags: append(methodFlags(), &cli.StringFlag{Name: "name", Usage: "`NAME` of the auth method"}),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			m, err := c.applyMethodFlags(&cluster.ACLAuthMethod{Name: c.String("name")})
			if err != nil {
				return err
			}
			return c.showMethod(client.WriteAuthMethod(c.ctx(), m))
		},
	})
}

func (app *application) methodUpdate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "update", short: "update an auth method", args: "NAME", minArgs: 1, maxArgs: 1,
		long: "Settings that you omit, including keys of -config, are unchanged. Tokens that were already\n" +
			"issued are not affected.",
		example: "cluster acl auth-method update -max-token-ttl 1h ci\ncluster acl auth-method update -config '{\"BoundAudiences\": [\"shop\"]}' ci",
		flags:   methodFlags(),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			m, _, err := client.AuthMethod(c.ctx(), c.Args().First(), api.Query{})
			if err == nil {
				m, err = c.applyMethodFlags(m)
			}
			if err != nil {
				return err
			}
			return c.showMethod(client.WriteAuthMethod(c.ctx(), m))
		},
	})
}

func (app *application) methodList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list auth methods", example: "cluster acl auth-method list", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: listAction(api.ACLMethodsList.Path, "No ACL auth methods found", (*api.Client).AuthMethods, []string{"Name", "Type", "Default"}, func(m api.AuthMethodStub) []string {
			return []string{m.Name, m.Type, strconv.FormatBool(m.Default)}
		}),
	})
}

func (app *application) methodInfo() *cli.Command {
	return app.newCommand(commandSpec{
		name: "info", short: "show an auth method, without its secrets", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster acl auth-method info ci",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			m, _, err := client.AuthMethod(c.ctx(), c.Args().First(), api.Query{})
			return c.showMethod(m, err)
		},
	})
}

func (app *application) methodDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete an auth method and its binding rules", args: "NAME", minArgs: 1, maxArgs: 1,
		long:    "Tokens that were already issued stay valid until they expire or are deleted.",
		example: "cluster acl auth-method delete ci",
		run:     deleteAction((*api.Client).DeleteAuthMethod, "ACL auth method %s successfully deleted"),
	})
}
