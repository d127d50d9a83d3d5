// This file implements shell completion for bash, zsh and fish.

package cmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/commands/composecmd"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/server/api"
)

// completionScripts pass the words typed so far, with the incomplete one last, to `cluster
// __complete`.
var completionScripts = map[string]string{
	"bash": `_cluster() {
    local IFS=$'\n'
    COMPREPLY=($(cluster __complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _cluster cluster
`,
	"zsh": `#compdef cluster
_cluster() {
    local -a found
    found=("${(@f)$(cluster __complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    if [[ -n "$found" ]]; then compadd -- "${found[@]}"; else _files; fi
}
# As a file in $fpath, this script is itself the function, and runs for the first completion.
if [[ $funcstack[1] = _cluster ]]; then _cluster "$@"; else compdef _cluster cluster; fi
`,
	"fish": `function __cluster_complete
    set -l words (commandline -opc)
    set -l now (commandline -ct)
    cluster __complete -- $words[2..-1] "$now" 2>/dev/null
end
complete -c cluster -a '(__cluster_complete)'
`,
}

func completionCommand(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "completion", Short: "print a shell completion script for commands, flags and IDs", Args: "bash|zsh|fish",
		MinArgs: 1, MaxArgs: 1, NoAgent: true,
		Long:    "Load the script from ~/.bashrc, ~/.zshrc (after compinit) or ~/.config/fish/config.fish.",
		Example: "source <(cluster completion bash)\ncluster completion fish",
		Run: func(c *cli.Context) error {
			script, ok := completionScripts[c.Args().First()]
			if !ok {
				return fmt.Errorf("unsupported shell %q: expected bash, zsh or fish", cli.TruncateInput(c.Args().First()))
			}
			fmt.Fprint(app.Stdout, script)
			return nil
		},
	})
}

func completeCommand(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "__complete", Short: "print completions for the last word", Args: "WORD…", MaxArgs: -1, Hidden: true,
		Example: "cluster __complete -- job st",
		Run: func(c *cli.Context) error {
			for _, word := range completions(c, c.Args().Slice()) {
				c.Out.Line("%s", word)
			}
			return nil
		},
	})
}

// completionTimeout limits how long a shell waits for IDs.
const completionTimeout = time.Second

// completions returns the sorted completions of the last word.
func completions(c *cli.Context, words []string) []string {
	if len(words) == 0 {
		words = []string{""}
	}
	previous, last := words[:len(words)-1], words[len(words)-1]
	commands := c.App.Commands()
	var path []*cli.Command
	arguments, values := 0, map[string][]string{}
	for i := 0; i < len(previous); i++ {
		word := previous[i]
		switch {
		case strings.HasPrefix(word, "-"):
			f := cli.FindFlag(cli.CommandLine{Path: path}.AllowedFlags(c.App.Commands()), strings.TrimLeft(word, "-"))
			if f != nil && cli.TakesValue(f) && !cli.TakesOptionalCount(f) {
				if i == len(previous)-1 {
					return filterByPrefix(completeResources(c, flagResourceKind(f), last), last) // if there are none, the shell completes file names
				}
				i++
				values[f.Names()[0]] = append(values[f.Names()[0]], previous[i])
			}
		case commands != nil:
			command := cli.FindCommand(commands, word)
			if command == nil {
				return nil
			}
			path, commands = append(path, command), command.Subcommands
		default:
			arguments++
		}
	}
	var list []string
	switch {
	case strings.HasPrefix(last, "-"):
		for _, f := range (cli.CommandLine{Path: path}).AllowedFlags(commands) {
			list = append(list, "-"+f.Names()[0])
		}
	case commands != nil:
		for _, command := range commands {
			if !command.Hidden {
				list = append(list, matchingAlias(command, last))
			}
		}
	case len(path) > 1 && path[0].Name == cli.ComposeCommandName:
		if command := path[1]; strings.Contains(command.ArgsUsage, "SERVICE") && takesResourceName(command, arguments) {
			list = composecmd.ServiceNames(c, values)
		}
	case len(path) == 1 && cli.FindFlag(path[0].Flags, "project") != nil:
		if path[0].Name != "up" && takesResourceName(path[0], arguments) { // the shell completes paths
			list = completeNames(c, values, last)
		}
	case len(path) > 0 && takesResourceName(path[len(path)-1], arguments):
		noun := path[0].Name
		if noun == "acl" || len(path) > 2 && path[1].Name == "claim" {
			noun += " " + path[1].Name
		}
		list = completeResources(c, noun, last)
	}
	return filterByPrefix(list, last)
}

// matchingAlias returns the command's first name or alias that starts with input, or else its
// primary name.
func matchingAlias(command *cli.Command, input string) string {
	for _, name := range command.Names() {
		if strings.HasPrefix(name, input) {
			return name
		}
	}
	return command.Name
}

// filterByPrefix returns the words that start with input, sorted and without duplicates.
func filterByPrefix(list []string, input string) []string {
	list = slices.DeleteFunc(list, func(word string) bool { return !strings.HasPrefix(word, input) })
	slices.Sort(list)
	return slices.Compact(list)
}

// flagResourceKind returns the kind of resource that the flag's value names, or "" if it names
// none.
func flagResourceKind(f cli.Flag) string {
	described, ok := f.(urfave.DocGenerationFlag)
	if !ok {
		return ""
	}
	if strings.Contains(described.GetUsage(), "storage `CLASS`") {
		return "storage"
	}
	for _, noun := range []string{"node", "job", "namespace", "project"} {
		if strings.Contains(described.GetUsage(), "`"+strings.ToUpper(noun)+"`") {
			return noun
		}
	}
	return ""
}

// takesResourceName reports whether the command's next argument names an existing resource. The
// shell completes file names.
func takesResourceName(command *cli.Command, arguments int) bool {
	first, _, _ := strings.Cut(strings.TrimLeft(command.ArgsUsage, "["), " ")
	return !strings.HasPrefix(first, "FILE") && !createsName(command) && (arguments == 0 || strings.Contains(first, "…") || arguments == 1 && strings.HasSuffix(command.ArgsUsage, " DESTINATION"))
}

// createsName reports whether the command takes a new name, so that existing names are useless as
// completions.
func createsName(command *cli.Command) bool {
	return slices.Contains([]string{"add", "pipeline"}, command.Name)
}

// completeResources returns candidate IDs and names of a kind of resource. It returns nil if no
// agent is reachable.
func completeResources(c *cli.Context, kind, prefix string) []string {
	client, err := c.Client()
	if err != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(c.Ctx(), completionTimeout)
	defer stop()
	var list []string
	q := api.Query{Namespace: resolve.LookupNamespace(c)}
	switch kind {
	case "wait":
		list = completeWaitTargets(c, prefix)
	case "project":
		projects, _, _ := client.Projects(ctx, api.Query{})
		for _, p := range projects {
			list = append(list, p.Name)
		}
	case "job", "inspect":
		jobs, _, _ := client.Jobs(ctx, api.Query{Prefix: prefix})
		for _, j := range jobs {
			list = append(list, j.ID)
		}
	case "alloc", "alloc-status":
		allocs, _, _ := client.Allocations(ctx, q)
		for _, a := range allocs {
			list = append(list, a.ID.Short())
		}
	case "node", "node-status", "node-drain", "monitor":
		nodes, _, _ := client.Nodes(ctx, api.Query{})
		for _, n := range nodes {
			list = append(list, n.ID.Short(), n.Name)
		}
	case "eval", "eval-status":
		evals, _, _ := client.Evaluations(ctx, q)
		for _, e := range evals {
			list = append(list, e.ID.Short())
		}
	case "deployment":
		deployments, _, _ := client.Deployments(ctx, q)
		for _, d := range deployments {
			list = append(list, d.ID.Short(), d.JobID)
		}
	case "namespace":
		namespaces, _, _ := client.Namespaces(ctx, api.Query{Prefix: prefix})
		for _, n := range namespaces {
			list = append(list, n.Name)
		}
	case "volume":
		volumes, _, _ := client.Volumes(ctx, q)
		for _, v := range volumes {
			list = append(list, v.ID.Short(), v.Name)
		}
	case "storage":
		classes, _, _ := client.StorageClasses(ctx, q)
		for _, class := range classes {
			list = append(list, class.Name)
		}
	case "image":
		images, _, _ := client.Images(ctx, q)
		for _, i := range images {
			list = append(list, i.ShortName())
		}
	case "volume claim":
		claims, _, _ := client.VolumeClaims(ctx, q)
		for _, claim := range claims {
			list = append(list, claim.ID.Short())
		}
	case "access":
		grantees, _ := grants.ListGrantees(c, client)
		for _, p := range grantees {
			list = append(list, p.Name)
		}
	case "acl policy":
		policies, _, _ := client.Policies(ctx, api.Query{Prefix: prefix})
		for _, p := range policies {
			list = append(list, p.Name)
		}
	case "acl role":
		roles, _, _ := client.Roles(ctx, api.Query{})
		for _, r := range roles {
			list = append(list, r.Name)
		}
	case "acl auth-method":
		methods, _, _ := client.AuthMethods(ctx, api.Query{Prefix: prefix})
		for _, m := range methods {
			list = append(list, m.Name)
		}
	case "acl binding-rule":
		rules, _, _ := client.BindingRules(ctx, api.Query{Prefix: prefix})
		for _, r := range rules {
			list = append(list, r.ID)
		}
	case "acl token":
		tokens, _, _ := client.Tokens(ctx, api.Query{Prefix: prefix})
		for _, t := range tokens {
			list = append(list, t.AccessorID)
		}
	case "service":
		lists, _, _ := client.Services(ctx, api.Query{})
		for _, l := range lists {
			for _, s := range l.Services {
				list = append(list, s.ServiceName)
			}
		}
	}
	return list
}

// completeNames returns the names that the everyday commands take. flags has the values on the command
// line, by the flags' first names.
func completeNames(c *cli.Context, flags map[string][]string, word string) []string {
	client, err := c.Client()
	if err != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(c.Ctx(), completionTimeout)
	defer stop()
	return target.Completions(c.WithCtx(ctx), client, cmp.Or(flags["namespace"]...), cmp.Or(flags["project"]...), word)
}

// completeWaitTargets returns the shell completions for `cluster wait`.
func completeWaitTargets(c *cli.Context, prefix string) (list []string) {
	for _, kind := range []string{"service", "job", "node"} {
		name, chosen := strings.CutPrefix(prefix, kind+"/")
		if !chosen {
			list = append(list, kind+"/")
			continue
		}
		for _, found := range completeResources(c, kind, name) {
			list = append(list, kind+"/"+found)
		}
	}
	return append(list, "var/")
}
