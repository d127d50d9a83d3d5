// This file assembles the command tree. Command groups do not import each other, so it also passes
// each group what it needs from the others.

package cmd

import (
	"slices"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/commands/accesscmd"
	"github.com/cluster/cluster/cmd/internal/commands/aclcmd"
	"github.com/cluster/cluster/cmd/internal/commands/agentcmd"
	"github.com/cluster/cluster/cmd/internal/commands/alloccmd"
	"github.com/cluster/cluster/cmd/internal/commands/backupcmd"
	"github.com/cluster/cluster/cmd/internal/commands/composecmd"
	"github.com/cluster/cluster/cmd/internal/commands/deploymentcmd"
	"github.com/cluster/cluster/cmd/internal/commands/doctorcmd"
	"github.com/cluster/cluster/cmd/internal/commands/evalcmd"
	"github.com/cluster/cluster/cmd/internal/commands/fmtcmd"
	"github.com/cluster/cluster/cmd/internal/commands/imagecmd"
	"github.com/cluster/cluster/cmd/internal/commands/ingresscmd"
	"github.com/cluster/cluster/cmd/internal/commands/jobcmd"
	"github.com/cluster/cluster/cmd/internal/commands/kubecmd"
	"github.com/cluster/cluster/cmd/internal/commands/logincmd"
	"github.com/cluster/cluster/cmd/internal/commands/namespacecmd"
	"github.com/cluster/cluster/cmd/internal/commands/nodecmd"
	"github.com/cluster/cluster/cmd/internal/commands/notifycmd"
	"github.com/cluster/cluster/cmd/internal/commands/operatorcmd"
	"github.com/cluster/cluster/cmd/internal/commands/projectcmd"
	"github.com/cluster/cluster/cmd/internal/commands/prunecmd"
	"github.com/cluster/cluster/cmd/internal/commands/servicecmd"
	"github.com/cluster/cluster/cmd/internal/commands/setupcmd"
	"github.com/cluster/cluster/cmd/internal/commands/statuscmd"
	"github.com/cluster/cluster/cmd/internal/commands/storagecmd"
	"github.com/cluster/cluster/cmd/internal/commands/upgradecmd"
	"github.com/cluster/cluster/cmd/internal/commands/varcmd"
	"github.com/cluster/cluster/cmd/internal/commands/volumecmd"
	"github.com/cluster/cluster/cmd/internal/commands/waitcmd"
	"github.com/cluster/cluster/cmd/internal/project/projectrun"
)

// composeFiles lets the job commands accept Compose files.
var composeFiles = jobcmd.Compose{Run: composecmd.RunFile, Plan: composecmd.PlanFile, Validate: composecmd.ValidateFile}

// statusViews lets `cluster status` print each object as its own command group does.
var statusViews = statuscmd.Views{
	Jobs:        jobcmd.List,
	Job:         jobcmd.Show,
	Application: projectcmd.Show,
	Allocation:  statuscmd.ByID(resolve.AllocID, alloccmd.Show),
	Node:        statuscmd.ByID(resolve.NodeID, nodecmd.Show),
	Evaluation:  statuscmd.ByID(resolve.EvalID, evalcmd.Show),
	Deployment:  statuscmd.ByID(resolve.DeploymentID, deploymentcmd.Show),
	Volume:      statuscmd.ByID(resolve.VolumeID, volumecmd.Show),
}

// commandTree returns the commands for the command line args, which the agent passes on. These are
// all commands, unless args starts one of a node's long-running processes: each of those would keep
// the whole tree, over a megabyte, until it exits.
func commandTree(app *cli.App, args []string, runAgent agentcmd.RunFunc) []*cli.Command {
	daemons := []*cli.Command{
		agentcmd.Command(app, args, runAgent),
		agentcmd.TunnelProcess(app),
		agentcmd.IngressProcess(app),
		agentcmd.GatewayProcess(app),
	}
	if len(args) > 0 && cli.FindCommand(daemons, args[0]) != nil {
		return daemons
	}
	compose, kube := composecmd.Command(app), kubecmd.Command(app)
	everyday := projectcmd.Everyday(app, projectcmd.Others{Stop: jobcmd.StopSpec(), Logs: alloccmd.LogsSpec(), Exec: alloccmd.ExecSpec(),
		ComposeUp: cli.FindCommand(compose.Subcommands, "up"), KubeApply: cli.FindCommand(kube.Subcommands, "apply")})
	return slices.Concat(daemons, everyday, []*cli.Command{
		setupcmd.Init(app),
		jobcmd.Command(app, composeFiles, deploymentcmd.JobPromote(app)),
		alloccmd.Command(app),
		nodecmd.Command(app, setupcmd.NodeAdd(app), operatorcmd.NodeRepair(app)),
		compose,
		kube,
		projectcmd.Command(app, projectrun.Command(app)),
		alloccmd.PortForward(app),
		statuscmd.Events(app),
		statuscmd.Monitor(app),
		statuscmd.Top(app),
		waitcmd.Command(app),
		varcmd.Command(app),
		volumecmd.Command(app),
		storagecmd.Command(app),
		backupcmd.Command(app),
		imagecmd.Command(app),
		imagecmd.Registry(app),
		prunecmd.Command(app, imagecmd.PruneLayers),
		servicecmd.Command(app),
		ingresscmd.Command(app),
		evalcmd.Command(app),
		deploymentcmd.Command(app),
		namespacecmd.Command(app),
		namespacecmd.Quota(app),
		operatorcmd.Server(app),
		aclcmd.Command(app),
		accesscmd.Command(app),
		operatorcmd.Command(app),
		fmtcmd.Command(app),
		operatorcmd.JoinToken(app),
		logincmd.Login(app),
		logincmd.Logout(app),
		agentcmd.Config(app),
		statuscmd.Status(app, statusViews),
		statuscmd.Problems(app),
		notifycmd.Command(app),
		logincmd.UI(app),
		doctorcmd.Command(app),
		nodecmd.Leave(app),
		operatorcmd.Recover(app),
		upgradecmd.Command(app),
		upgradecmd.Watch(app),
		versionCommand(app),
		completionCommand(app),
		completeCommand(app),
	}, shortcutCommands(app))
}

// overview is the first help screen. It must fit 30 lines.
const overview = `Run applications on your own hosts.

  cluster init root@HOST   set up the first host; try it locally with: cluster agent -dev
  cluster up               deploy the files in this directory

Applications (NAME is PROJECT or PROJECT/SERVICE; default: this directory's)
  up [PATH|GIT-URL]        deploy Compose files, manifests or job files
  ps [NAME]                show what runs where, and its URLs
  logs [NAME]              print the output, also of earlier containers
  exec NAME COMMAND        run a command in a container
  why [NAME]               explain what is wrong, or with -since, what was
  restart, stop, start     control services
  rollback [NAME]          return to the previous deployment
  down [NAME]              remove an application, and keep its data

Cluster
  status                   show health, and what a node's loss would stop
  node                     add, maintain and remove hosts
  ingress                  serve domains with HTTPS
  backup                   schedule, test and restore backups
  notify                   send alerts
  access, login            add people, and work from another machine
  upgrade                  upgrade all nodes
  ui                       open the web UI

Familiar syntax: cluster compose, cluster kube, cluster job
Help on a command: cluster COMMAND -h
All commands: cluster help -all`

// commandGroups sorts the visible top-level commands by purpose, for `cluster help -all` and the reference.
var commandGroups = []cli.CommandGroup{
	{Title: "Application Commands", Names: []string{"up", "ps", "logs", "exec", "why", "restart", "stop", "start", "rollback", "down"}},
	{Title: "Workload Commands", Names: []string{"job", "compose", "kube", "project", "alloc", "deployment", "eval", "wait"}},
	{Title: "Data Commands", Names: []string{"var", "volume", "storage", "backup", "image", "registry", "prune"}},
	{Title: "Networking Commands", Names: []string{"service", "ingress", "port-forward"}},
	{Title: "Monitoring Commands", Names: []string{"status", "problems", "notify", "top", "events", "monitor", "doctor", "ui"}},
	{Title: "Cluster Management Commands", Names: []string{"init", "agent", "join-token", "node", "server", "upgrade", "leave", "recover", "operator"}},
	{Title: "Access Control Commands", Names: []string{"login", "logout", "access", "acl", "namespace", "quota"}},
	{Title: "Utility Commands", Names: []string{"fmt", "config", "completion", "version"}},
}

// shortcutCommands returns the hidden top-level shortcuts for frequent commands, as in Nomad.
func shortcutCommands(app *cli.App) []*cli.Command {
	list := slices.Concat(
		jobcmd.Shortcuts(app, composeFiles),
		alloccmd.Shortcuts(app),
		nodecmd.Shortcuts(app),
		evalcmd.Shortcuts(app),
		operatorcmd.Shortcuts(app),
	)
	for _, c := range list {
		c.Hidden = true
	}
	return list
}
