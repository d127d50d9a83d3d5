package jobcmd

import (
	"cmp"
	"net"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// printUpstreams prints the job's Connect upstreams and their local addresses.
func printUpstreams(o *cli.Output, job *cluster.Job) {
	rows := [][]string{{"Task Group", "Service", "Local Address"}}
	for i := range job.TaskGroups {
		for _, u := range job.TaskGroups[i].Upstreams() {
			if u.LocalBindPort > 0 {
				rows = append(rows, []string{job.TaskGroups[i].Name, u.DestinationName, net.JoinHostPort(cmp.Or(u.LocalBindAddress, "127.0.0.1"), strconv.Itoa(u.LocalBindPort))})
			}
		}
	}
	if len(rows) > 1 {
		o.Heading("Upstreams")
		o.Table(rows)
	}
}
