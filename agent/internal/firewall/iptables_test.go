package firewall

import "testing"

// A first rule that accepts everything decides, whatever follows it.
func FuzzEvaluateIptables(f *testing.F) {
	f.Add("-P INPUT DROP\n-A INPUT ! -i lo -p tcp -m multiport --dports 1:2,3 -j a\n-A a -g INPUT\n-A a --comment \"\\\"\" -j")
	f.Fuzz(func(t *testing.T, listing string) {
		if access := EvaluateIptables(listing, "INPUT", Packet{Port: 2}); access < Closed || access > Open {
			t.Errorf("access is %d, want a value from Closed to Open", access)
		}
		if EvaluateIptables("-A INPUT -j ACCEPT\n"+listing, "INPUT", Packet{}) != Open {
			t.Error("the first rule was ignored")
		}
	})
}
