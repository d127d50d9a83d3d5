// This file implements the network policy commands: `cluster service allow`, `deny` and `rule`.

package servicecmd

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/server/api"
)

const serviceRulesHelp = "SOURCE and DESTINATION are service names, or '*' (quoted) for all services. -namespace selects\n" +
	"the destination's namespace; write a source in another namespace as NAMESPACE/NAME.\n\n" +
	"Connections are allowed unless a rule denies them. The most specific rule wins: one that names\n" +
	"both services, then the destination only, then the source only, then neither.\n\n"

func serviceAllow(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "allow", Short: "allow connections from one service to another", Args: "SOURCE DESTINATION", MinArgs: 2, MaxArgs: -1,
		Long: serviceRulesHelp + "Use this command to make exceptions to a `cluster service deny` rule with '*'.",
		Example: "cluster service allow web api\ncluster service allow shop/web api\n" +
			"cluster service allow monitor '*'",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return writeServiceRule(c, client, cluster.CallsAllowed)
		},
	})
}

func serviceDeny(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "deny", Short: "deny connections from one service to another", Args: "SOURCE DESTINATION", MinArgs: 2, MaxArgs: -1,
		Long: serviceRulesHelp + "A denial takes effect immediately, including for open connections. Rules apply only to\n" +
			"allocations with `mode = \"bridge\"`, because connections from the host network cannot be\n" +
			"attributed to a service.",
		Example: "cluster service deny web db\ncluster service deny '*' db",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return writeServiceRule(c, client, cluster.CallsDenied)
		},
	})
}

// serviceRule builds a network policy rule from the arguments.
func serviceRule(c *cli.Context, action string) (cluster.ServiceRule, error) {
	if c.NArg() != 2 {
		return cluster.ServiceRule{}, fmt.Errorf("read arguments: too many (%d): expected SOURCE and DESTINATION; quote '*' so that the shell does not expand it", c.NArg())
	}
	rule := cluster.ServiceRule{Namespace: c.Namespace(cluster.DefaultNamespace), Source: c.Args().Get(0), Destination: c.Args().Get(1), Action: action}
	if rule.Source != cluster.AnyService {
		rule.SourceNamespace = rule.Namespace
	}
	if namespace, name, other := strings.Cut(rule.Source, "/"); other {
		rule.SourceNamespace, rule.Source = namespace, name
	}
	return rule, nil
}

func writeServiceRule(c *cli.Context, client *api.Client, action string) error {
	rule, err := serviceRule(c, action)
	if err == nil {
		err = rule.Check()
	}
	if err != nil {
		return err
	}
	warnings, err := client.PutServiceRule(c.Ctx(), rule)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, warnings)
	source, destination := c.Args().Get(0), rule.Destination
	switch may := action == cluster.CallsAllowed; {
	case source == cluster.AnyService && may:
		source = "All services may connect to "
	case source == cluster.AnyService:
		source = "No service may connect to "
	case may:
		source += " may connect to "
	default:
		source += " may not connect to "
	}
	if destination == cluster.AnyService {
		destination = "any other service"
	}
	c.Out.Line("%s%s.", source, destination)
	return nil
}

func serviceRuleList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list network policy rules", Example: "cluster service rule list\ncluster service rule list -namespace '*'",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.ServiceRulesList.Path, api.Query{})
			}
			rules, _, err := client.ServiceRules(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			if len(rules) == 0 {
				c.Out.Line("No rules: all connections between services are allowed")
				return nil
			}
			c.Out.Table(ruleRows(c, rules))
			return nil
		},
	})
}

// ruleRows returns a table of rules, with namespaces where they are ambiguous.
func ruleRows(c *cli.Context, rules []cluster.ServiceRule) [][]string {
	several := c.Namespace("") == cluster.AllNamespaces
	rows := [][]string{{"Source", "Destination", "Action"}}
	for _, r := range rules {
		source, destination := r.Source, r.Destination
		if r.Source != cluster.AnyService && (several || r.SourceNamespace != r.Namespace) {
			source = r.SourceNamespace + "/" + source
		}
		if several {
			destination = r.Namespace + "/" + destination
		}
		rows = append(rows, []string{source, destination, r.Action})
	}
	return rows
}

func serviceRuleDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete a network policy rule", Args: "SOURCE DESTINATION", MinArgs: 2, MaxArgs: -1,
		Example: "cluster service rule delete web db\ncluster service rule delete '*' db",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			rule, err := serviceRule(c, "")
			if err != nil {
				return err
			}
			if err := client.DeleteServiceRule(c.Ctx(), rule); err != nil {
				return err
			}
			c.Out.Line("Rule deleted. Connections that match no other rule are allowed.")
			return nil
		},
	})
}
