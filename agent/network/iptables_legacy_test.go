package network

import (
	"strings"
	"testing"
)

func TestLegacyCommands(t *testing.T) {
	for _, c := range []struct{ name, rules, want string }{
		{"nobody drops", "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-N DOCKER-USER\n", ""},
		{"Docker", "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER-USER\n-A DOCKER-USER -j RETURN",
			"-I DOCKER-USER 1 -i cl-+ -o docker+ -j RETURN\n-I DOCKER-USER 2 -i cl-+ -o br-+ -j RETURN\n-I DOCKER-USER 3 -i cl-+ -j ACCEPT\n-I DOCKER-USER 4 -o cl-+ -j ACCEPT\n-I DOCKER-USER 5 -i clt0+ -o clt0+ -j ACCEPT"},
		{"done", "-P INPUT DROP\n-A INPUT -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-A INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT", ""},
		{"some rules remain", "-P INPUT DROP\n-A INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT",
			"-D INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT\n-I INPUT 1 -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-I INPUT 2 -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT"},
		{"no longer needed", "-P FORWARD ACCEPT\n-A FORWARD -i cl-+ -j ACCEPT\n-A FORWARD -i eth0 -j ACCEPT", "-D FORWARD -i cl-+ -j ACCEPT"},
		{"no longer needed between nodes", "-P FORWARD ACCEPT\n-A FORWARD -i clt0+ -o clt0+ -j ACCEPT", "-D FORWARD -i clt0+ -o clt0+ -j ACCEPT"},
		{"people's own", "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-N MINE\n-A FORWARD -i cl-+ -d 10.0.0.0/8 -j DROP\n-A INPUT -i cl-+ -j ACCEPT\n-A MINE -i cl-+ -j ACCEPT", ""},
		{"operator rules come first", "-P INPUT DROP\n-A INPUT -i lo -j ACCEPT\n-A INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT\n-A INPUT -i cl-+ -s 10.0.0.7/32 -j DROP\n-A INPUT -j DROP",
			"-D INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT\n-I INPUT 3 -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-I INPUT 4 -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT"},
		{"after a terminal rule", "-P INPUT DROP\n-A INPUT -j DROP\n-A INPUT -i cl-+ -s 10.0.0.7/32 -j DROP",
			"-I INPUT 1 -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-I INPUT 2 -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT"},
		{"cluster rules after a terminal rule", "-P INPUT DROP\n-A INPUT -j REJECT --reject-with icmp-port-unreachable\n-A INPUT -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-A INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT",
			"-D INPUT -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-D INPUT -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT\n-I INPUT 1 -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-I INPUT 2 -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT"},
		{"a jump that is not terminal", "-P INPUT DROP\n-A INPUT -j DROP_INVALID\n-A INPUT -i cl-+ -s 10.0.0.7/32 -j DROP",
			"-I INPUT 3 -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-I INPUT 4 -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT"},
		{"replicas", "-P INPUT DROP", "-I INPUT 1 -i cl-+ -p udp -m udp --dport 53 -j ACCEPT\n-I INPUT 2 -i cl-+ -p tcp -m tcp --dport 53 -j ACCEPT\n" +
			"-I INPUT 3 -i clt0+ -p tcp -m tcp --dport 17700:18699 -j ACCEPT"},
		{"nothing", "", ""},
	} {
		var got []string
		for _, args := range legacyCommands(c.rules, "cl-", "clt0", tunnelUses{replication: c.name == "replicas"}, false) {
			got = append(got, strings.Join(args, " "))
		}
		if text := strings.Join(got, "\n"); text != c.want {
			t.Errorf("%s:\ngot\n%s\nwant\n%s", c.name, text, c.want)
		}
	}
}
