// Command recorder is a minimal database for storage tests.
//
//	recorder ADDRESS DIRECTORY…
//
// It appends each line that it receives over TCP to a file in every directory, and echoes the line
// once all are synced. For an empty line, it sends the files and closes the connection. Like a real
// database, it exits when a write fails.
//
// Two kinds of line instead overwrite the start of the file "state" in the first directory: "!TEXT" is
// synced, and "=TEXT" stays in the page cache.
package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"os"
	"path/filepath"
	"sync"
)

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: recorder ADDRESS DIRECTORY…")
	}
	var files []*os.File
	for _, path := range os.Args[2:] {
		file, err := os.OpenFile(filepath.Join(path, "records"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
		check(err)
		_, err = fmt.Fprintln(file) // ends a torn record
		check(err)
		dir, err := os.Open(path)
		check(err)
		check(dir.Sync())
		files = append(files, file)
	}
	listener, err := net.Listen("tcp", os.Args[1])
	check(err)
	state := sync.OnceValue(func() *os.File { // it stays open, because NFS flushes a file that is closed
		file, err := os.OpenFile(filepath.Join(os.Args[2], "state"), os.O_RDWR|os.O_CREATE, 0o644)
		check(err)
		return file
	})
	var clients sync.WaitGroup
	for {
		conn, err := listener.Accept()
		check(err)
		clients.Go(func() { serve(conn, files, state) })
	}
}

func serve(conn net.Conn, files []*os.File, state func() *os.File) {
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		if lines.Text() == "" {
			for _, file := range files {
				if _, err := io.Copy(conn, io.NewSectionReader(file, 0, math.MaxInt64)); err != nil {
					return
				}
			}
			fmt.Fprintln(conn, "end")
			return
		}
		switch line := lines.Text(); line[0] {
		case '!', '=':
			_, err := state().WriteAt([]byte(line[1:]), 0)
			check(err)
			if line[0] == '!' {
				check(state().Sync())
			}
		default:
			for _, file := range files {
				_, err := fmt.Fprintln(file, line)
				check(err)
				check(file.Sync())
			}
		}
		fmt.Fprintln(conn, lines.Text())
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
