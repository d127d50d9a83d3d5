// Probe is the program in the pods of the conformance checks.
//
//	probe serve URL VERSION        serve HTTP, gRPC health checks and UDP on port 8080
//	probe report URL VERSION WHAT  report an event, and exit with the status in the response
//	probe get tcp|udp ADDRESS N    send N requests, and print the distinct responses
//	probe dns TYPE NAME            print the records, which UDP and TCP must agree on
//	probe euid                     print the effective user ID
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"
)

var hostname, _ = os.Hostname()

func main() {
	switch args := os.Args[2:]; os.Args[1] {
	case "serve":
		serve(args[0], args[1])
	case "report":
		go exitOnSignal(args[0], args[1])
		os.Exit(report(args[0], args[1], args[2]))
	case "get":
		count, _ := strconv.Atoi(args[2])
		var responses []string
		for range count {
			response, err := get(args[0], args[1])
			if err != nil {
				response = "unreachable"
			}
			responses = append(responses, response)
		}
		slices.Sort(responses)
		fmt.Println(strings.Join(slices.Compact(responses), ","))
	case "dns":
		udp, tcp := resolve("udp", args[0], args[1]), resolve("tcp", args[0], args[1])
		if udp != tcp {
			log.Fatalf("UDP returns %q, and TCP %q", udp, tcp)
		}
		fmt.Println(udp)
	case "euid":
		fmt.Println(os.Geteuid())
	default:
		log.Fatal("unknown command")
	}
}

// report returns the status that the scenario responds with.
func report(server, version, what string) int {
	response, err := http.Get(server + "?" + url.Values{"pod": {hostname}, "version": {version}, "what": {what}}.Encode())
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	var status int
	if _, err := fmt.Fscan(response.Body, &status); err != nil {
		log.Fatal(err)
	}
	return status
}

func exitOnSignal(server, version string) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	<-ctx.Done()
	report(server, version, "stop")
	os.Exit(128 + int(syscall.SIGTERM))
}

func serve(server, version string) {
	go exitOnSignal(server, version)
	packets, udpErr := net.ListenPacket("udp", ":8080")
	listener, tcpErr := net.Listen("tcp", ":8080")
	if err := errors.Join(udpErr, tcpErr); err != nil {
		log.Fatal(err)
	}
	go func() {
		for {
			if _, from, err := packets.ReadFrom(make([]byte, 64)); err == nil {
				packets.WriteTo([]byte(hostname), from)
			}
		}
	}()
	http.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, hostname) })
	http.HandleFunc("/report/{what}", func(w http.ResponseWriter, r *http.Request) {
		if report(server, version, r.PathValue("what")) != 0 {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	http.HandleFunc("/via/{address}", func(w http.ResponseWriter, r *http.Request) {
		response, _ := get("tcp", r.PathValue("address"))
		io.WriteString(w, response)
	})
	http.HandleFunc("/grpc.health.v1.Health/Check", func(w http.ResponseWriter, _ *http.Request) {
		const serving = 1 // NOT_SERVING is 2
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		w.Write([]byte{0, 0, 0, 0, 2, 8, byte(serving + report(server, version, "live"))})
		w.(http.Flusher).Flush()
	})
	report(server, version, "start")
	s := &http.Server{Protocols: new(http.Protocols)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	log.Fatal(s.Serve(listener))
}

// get uses a new connection. A TCP address can end in a path.
func get(network, address string) (string, error) {
	const timeout = 3 * time.Second
	if network == "tcp" {
		client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
		response, err := client.Get("http://" + address)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return string(body), err
	}
	conn, err := net.DialTimeout(network, address, timeout)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(timeout))
	conn.Write([]byte("hello"))
	buffer := make([]byte, 256)
	n, err := conn.Read(buffer)
	return string(buffer[:n]), err
}

// resolve returns the records of the first name in the search list that has some.
func resolve(network, kind, name string) string {
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		log.Fatal(err)
	}
	if kind == "PTR" {
		name, _ = dns.ReverseAddr(name)
	}
	var records []string
	for _, name := range config.NameList(name) {
		query := new(dns.Msg).SetQuestion(name, dns.StringToType[kind])
		response, _, err := (&dns.Client{Net: network}).Exchange(query, net.JoinHostPort(config.Servers[0], config.Port))
		if err != nil {
			log.Fatal(err)
		}
		for _, r := range response.Answer {
			if r.Header().Rrtype == dns.StringToType[kind] {
				records = append(records, strings.TrimPrefix(r.String(), r.Header().String()))
			}
		}
		if len(records) > 0 {
			break
		}
	}
	slices.Sort(records)
	return strings.Join(records, ",")
}
