// This file explains why the kernel refuses the format of a container's command.

package container

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"fmt"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// execHeader returns the first bytes of a program in the container, or of its interpreter if it is a
// script. It returns nil if they cannot be read.
func (r rootFS) execHeader(name string) []byte {
	header := r.readHeader(name)
	if script, ok := bytes.CutPrefix(header, []byte("#!")); ok {
		line, _, _ := strings.Cut(string(script), "\n")
		if words := strings.Fields(line); len(words) > 0 {
			return r.readHeader(words[0])
		}
	}
	return header
}

func (r rootFS) readHeader(name string) []byte {
	at, err := r.open(name, unix.O_PATH)
	if err != nil {
		return nil
	}
	defer unix.Close(at)
	fd, err := reopenRegular(at, unix.O_RDONLY)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	header := make([]byte, 256) // as much as the kernel reads
	n, _ := unix.Read(fd, header)
	return header[:max(n, 0)]
}

// explainExecFormat gives the reason for ENOEXEC, from the result of execHeader.
func explainExecFormat(header []byte) string {
	const machineOffset = 18
	if header != nil && len(header) == 0 {
		return "the file, or its interpreter, is empty"
	}
	if !bytes.HasPrefix(header, []byte(elf.ELFMAG)) || len(header) < machineOffset+2 {
		return "not a valid executable for this host; a script needs a shebang line such as #!/bin/sh"
	}
	var order binary.ByteOrder = binary.LittleEndian
	if elf.Data(header[elf.EI_DATA]) == elf.ELFDATA2MSB {
		order = binary.BigEndian
	}
	machine := strings.ToLower(strings.TrimPrefix(elf.Machine(order.Uint16(header[machineOffset:])).String(), "EM_"))
	return fmt.Sprintf("exec format error: it is built for %s, and this host is %s: use a build for %[2]s, or constrain the task to other nodes by ${attr.cpu.arch}",
		strings.NewReplacer("aarch64", "arm64", "x86_64", "amd64").Replace(machine), runtime.GOARCH)
}
