package hostaddr

import (
	"fmt"
	"net"
	"slices"
	"testing"
)

// Other tests add and remove interfaces, but leave loopback alone.
func TestLoopbackHasTheAddressesThatPackageNetReports(t *testing.T) {
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	loopback := interfaces[slices.IndexFunc(interfaces, func(i net.Interface) bool { return i.Flags&net.FlagLoopback != 0 })]
	want, err := loopback.Addrs()
	if err != nil || len(want) == 0 {
		t.Fatalf("loopback has the addresses %v, %v", want, err)
	}
	if all, err := ByInterface(); err != nil || fmt.Sprint(all[loopback.Index]) != fmt.Sprint(want) {
		t.Errorf("got %v, %v; want %v for interface %d", all, err, want, loopback.Index)
	}
}
