//go:build linux

// Command mapwriter changes files through mmap, and verifies that a copy of them is from one point in time.
//
//	mapwriter write DIR COUNT   writes to a new directory until it is killed
//	mapwriter count DIR COUNT   prints the number of completed steps
//	mapwriter verify DIR COUNT  also compares every byte with what those steps have written
//
// Each step stores its number in one page, and then in the file COUNT with write(2). Nothing is
// synced. One file changes all the time, so its pages stay dirty and its ctime stays old. The others
// take turns, so that a backup finds some of them unchanged. A missing pause shows only if a backup
// needs several steps to get from DIR to COUNT, so other files should be between their names.
package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	fileCount, pageCount, pageSize = 32, 16, 4096
	stepsPerTurn                   = 500
)

var interval = flag.Duration("interval", time.Millisecond, "the time between two steps")

// files has the content of each file.
type files [fileCount][]byte

// apply is a single store, so a frozen writer has either made it or not.
func (f *files) apply(step uint64) {
	var file uint64
	if step%2 == 0 {
		file = 1 + step/stepsPerTurn%(fileCount-1)
	}
	atomic.StoreUint64((*uint64)(unsafe.Pointer(&f[file][step/2%pageCount*pageSize])), step)
}

func main() {
	commands := map[string]func(dir, countFile string) error{"write": write, "count": printCount, "verify": verify}
	if flag.Parse(); flag.NArg() != 3 || commands[flag.Arg(0)] == nil {
		log.Fatal("usage: mapwriter [-interval TIME] write|count|verify DIR COUNT")
	}
	if err := commands[flag.Arg(0)](flag.Arg(1), flag.Arg(2)); err != nil {
		log.Fatal(err)
	}
}

func write(dir, countFile string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	var mapped files
	for i := range mapped {
		file, err := os.Create(filepath.Join(dir, strconv.Itoa(i)))
		if err != nil {
			return err
		}
		mapped[i], err = unix.Mmap(int(file.Fd()), 0, pageCount*pageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		if err := errors.Join(err, file.Truncate(pageCount*pageSize), file.Close()); err != nil {
			return err
		}
	}
	count, err := os.Create(countFile)
	for step := uint64(1); err == nil; step++ {
		mapped.apply(step)
		_, err = count.WriteAt(binary.LittleEndian.AppendUint64(nil, step), 0)
		time.Sleep(*interval)
	}
	return err
}

func readCount(countFile string) (steps uint64, err error) {
	content, err := os.ReadFile(countFile)
	if err == nil {
		_, err = binary.Decode(content, binary.LittleEndian, &steps)
	}
	return steps, err
}

func printCount(_, countFile string) error {
	steps, err := readCount(countFile)
	if err == nil {
		fmt.Println(steps)
	}
	return err
}

func verify(dir, countFile string) error {
	steps, err := readCount(countFile)
	if err != nil {
		return err
	}
	var got, want files
	for i := range got {
		if got[i], err = os.ReadFile(filepath.Join(dir, strconv.Itoa(i))); err != nil {
			return err
		}
		want[i] = make([]byte, pageCount*pageSize)
	}
	for step := range steps {
		want.apply(step + 1)
	}
	different := got.differences(&want)
	want.apply(steps + 1) // the writer can have been frozen before it counted this step
	if len(different) > 0 && len(got.differences(&want)) > 0 {
		return fmt.Errorf("the mapped files %v are not as step %d has left them", different, steps)
	}
	return printCount(dir, countFile)
}

func (f *files) differences(other *files) (indexes []int) {
	for i := range f {
		if !bytes.Equal(f[i], other[i]) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
