// Command cluster runs jobs on a cluster of nodes. The same binary is the agent on each node and
// the command-line client.
package main

import "github.com/cluster/cluster/cmd"

// version is set by release builds with -ldflags "-X main.version=1.2.3".
var version string

func main() { cmd.Main(cmd.Build{Version: version}) }
