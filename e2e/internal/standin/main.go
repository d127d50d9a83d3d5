//go:build unix

// Standin replaces the images of real applications in tests.
//
//	standin serve PROTOCOL/PORT…       responds on each port with its number, until it is killed
//	standin report PATH…               prints its identity, environment, mounts and those files as JSON
//	standin dial PROTOCOL HOST:PORT    prints the response
package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

func main() {
	switch args := os.Args[2:]; os.Args[1] {
	case "serve":
		for _, text := range args {
			protocol, port, _ := strings.Cut(text, "/")
			go serve(protocol, port)
		}
		stop := make(chan os.Signal, 1)
		signal.Notify(stop, syscall.SIGTERM)
		<-stop
	case "report":
		report(args)
	case "dial":
		dial(args[0], args[1])
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func serve(protocol, port string) {
	if protocol == "udp" {
		for conn := must(net.ListenPacket(protocol, ":"+port)); ; {
			if _, from, err := conn.ReadFrom(make([]byte, 1)); err == nil {
				_, _ = conn.WriteTo([]byte(port), from)
			}
		}
	}
	for listener := must(net.Listen(protocol, ":"+port)); ; {
		conn := must(listener.Accept())
		fmt.Fprint(conn, port)
		conn.Close()
	}
}

func dial(protocol, address string) {
	const timeout = 3 * time.Second
	conn, response := must(net.DialTimeout(protocol, address, timeout)), make([]byte, 16)
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if protocol == "udp" {
		must(conn.Write([]byte{0}))
	}
	fmt.Printf("%s", response[:must(conn.Read(response))])
}

func report(files []string) {
	writable, digests := map[string]bool{}, map[string]string{}
	for line := range strings.Lines(string(must(os.ReadFile("/proc/self/mountinfo")))) {
		const writeAccess = 2
		path := strings.Fields(line)[4]
		writable[path] = syscall.Access(path, writeAccess) == nil
	}
	for _, path := range files {
		content, err := os.ReadFile(path)
		if digests[path] = fmt.Sprintf("%x", sha256.Sum256(content)); err != nil {
			digests[path] = err.Error()
		}
	}
	fmt.Printf("%s", must(json.Marshal(map[string]any{"UID": os.Getuid(), "GID": os.Getgid(), "Groups": must(os.Getgroups()),
		"Env": os.Environ(), "Writable": writable, "Digests": digests})))
}
