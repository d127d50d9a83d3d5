// Package operatorcmd implements `cluster operator`, `cluster server`, `cluster join-token` and
// `cluster recover`.
package operatorcmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Server returns `cluster server`.
func Server(app *cli.App) *cli.Command {
	return cli.ParentCommand("server", "inspect and remove servers",
		serverMembers(app, "members"),
		serverForceLeave(app),
	)
}

// Command returns `cluster operator`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("operator", "manage snapshots, Raft, keys and cluster-wide settings",
		operatorAPI(app),
		cli.ParentCommand("snapshot", "back up and restore the cluster state",
			snapshotSave(app),
			snapshotRestore(app),
			snapshotInspect(app),
		),
		cli.ParentCommand("autoscaling", "configure autoscaling",
			autoscalingOn(app),
			autoscalingOff(app),
			autoscalingStatus(app),
			autoscalingSet(app),
		),
		cli.ParentCommand("autopilot", "check and configure the management of Raft peers",
			autopilotHealth(app),
			autopilotGetConfig(app),
			autopilotSetConfig(app),
		),
		cli.ParentCommand("scheduler", "configure the scheduler",
			schedulerGetConfig(app),
			schedulerSetConfig(app),
		),
		cli.ParentCommand("network", "configure the address range of bridge networks",
			networkStatus(app),
			networkSet(app),
		),
		cli.ParentCommand("raft", "inspect and manage Raft peers",
			raftPeers(app),
			raftRemove(app),
			raftTransfer(app),
		),
		cli.ParentCommand("member", "list and remove cluster members",
			memberList(app),
			memberRemove(app),
		),
		cli.ParentCommand("gossip", "manage the gossip protocol",
			cli.ParentCommand("keyring", "list and rotate gossip encryption keys",
				keyringList(app),
				keyringRotate(app),
			),
		),
		rootKeyring(app),
	)
}

// Shortcuts returns the commands that are also available at the top level.
func Shortcuts(app *cli.App) []*cli.Command {
	return []*cli.Command{serverMembers(app, "server-members")}
}
