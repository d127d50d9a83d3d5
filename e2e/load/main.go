package load

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Main runs the service ("serve PORT") or the generator ("ask -name NAME -report FILE"), and
// returns the exit status.
func Main(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	if len(args) == 2 && args[0] == "serve" {
		err = serve(ctx, args[1])
	} else {
		a := generator{}
		flags := flag.NewFlagSet("ask", flag.ExitOnError)
		flags.StringVar(&a.name, "name", "", "the service's name")
		flags.StringVar(&a.file, "report", "", "the file for the report")
		flags.IntVar(&a.rate, "rate", 1000, "requests a second")
		flags.DurationVar(&a.timeout, "timeout", 10*time.Second, "for each request")
		flags.StringVar(&a.steady, "steady", "", "the group whose instances the download may come from")
		if err = flags.Parse(args[1:]); err == nil {
			err = a.run(ctx)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
