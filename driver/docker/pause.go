// This file builds the pause binary and its image.

package docker

import (
	"archive/tar"
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"fmt"
	"io"
	"runtime"

	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// pauseImage is the image of pause containers. This driver builds it; it is in no registry and is
// never pulled.
const pauseImage = "localhost/cluster-network:1"

// The paths of the binary and of the network namespace in a pause container.
const pauseCommand, pauseNetnsPath = "/pause", "/network"

// pauseCode is machine code that joins a network namespace and waits for SIGINT or SIGTERM. PID 1
// does not receive signals that it neither blocks nor handles, so it blocks both and waits for
// them. On failure, it exits with 256 minus errno:
//
//	if err := setns(open("/network", O_RDONLY), CLONE_NEWNET); err != 0 { exit(err) }
//	set := [...]{SIGINT, SIGTERM}
//	rt_sigprocmask(SIG_BLOCK, &set, nil, 8)
//	for rt_sigtimedwait(&set, nil, nil, 8) < 0 {}
//	exit(0)
var pauseCode = map[string]struct {
	machine elf.Machine
	flags   uint32
	code    []byte
}{
	"amd64": {elf.EM_X86_64, 0, []byte{
		0x31, 0xf6, //                   xor    %esi,%esi
		0x56,                                               //                   push   %rsi
		0x48, 0xb8, '/', 'n', 'e', 't', 'w', 'o', 'r', 'k', // movabs …,%rax
		0x50,             //             push   %rax
		0x48, 0x89, 0xe7, //             mov    %rsp,%rdi
		0xb8, 2, 0x00, 0x00, 0x00, //    mov    $2,%eax
		0x0f, 0x05, //                   syscall
		0x89, 0xc7, //                   mov    %eax,%edi
		0xbe, 0x00, 0x00, 0x00, 0x40, // mov    $0x40000000,%esi
		0xb8, 0x34, 0x01, 0x00, 0x00, // mov    $308,%eax
		0x0f, 0x05, //                   syscall
		0x85, 0xc0, //                   test   %eax,%eax
		0x75, 0x2b, //                   jne    end
		0x68, 0x02, 0x40, 0x00, 0x00, // push   $0x4002
		0x48, 0x89, 0xe6, //             mov    %rsp,%rsi
		0x31, 0xff, //                   xor    %edi,%edi
		0x31, 0xd2, //                   xor    %edx,%edx
		0x6a, 0x08, 0x41, 0x5a, //       push   $8; pop %r10
		0xb8, 14, 0x00, 0x00, 0x00, //   mov    $14,%eax
		0x0f, 0x05, //                   syscall
		0x48, 0x89, 0xe7, //       wait: mov    %rsp,%rdi
		0x31, 0xf6, //                   xor    %esi,%esi
		0x31, 0xd2, //                   xor    %edx,%edx
		0xb8, 128, 0x00, 0x00, 0x00, //  mov    $128,%eax
		0x0f, 0x05, //                   syscall
		0x85, 0xc0, //                   test   %eax,%eax
		0x78, 0xee, //                   js     wait
		0x31, 0xc0, //                   xor    %eax,%eax
		0x89, 0xc7, //             end:  mov    %eax,%edi
		0xb8, 60, 0x00, 0x00, 0x00, //   mov    $60,%eax
		0x0f, 0x05, //                   syscall
	}},
	"arm64": {elf.EM_AARCH64, 0, encodeWords(
		0xd28dc5e8, //       mov  x8, #0x6e2f
		0xf2ae8ca8, //       movk x8, #0x7465, lsl #16
		0xf2cdeee8, //       movk x8, #0x6f77, lsl #32
		0xf2ed6e48, //       movk x8, #0x6b72, lsl #48
		0xa9bf7fe8, //       stp  x8, xzr, [sp, #-16]!
		0x92800c60, //       mov  x0, #-100
		0x910003e1, //       mov  x1, sp
		0xaa1f03e2, //       mov  x2, #0
		0xb27d0be8, //       mov  x8, #56
		0xd4000001, //       svc  #0
		0xd2a80001, //       mov  x1, #0x40000000
		0xd2802188, //       mov  x8, #268
		0xd4000001, //       svc  #0
		0xb5000220, //       cbnz x0, end
		0xd2880048, //       mov  x8, #0x4002
		0xf81f0fe8, //       str  x8, [sp, #-16]!
		0xaa1f03e0, //       mov  x0, #0
		0x910003e1, //       mov  x1, sp
		0xaa1f03e2, //       mov  x2, #0
		0xb27d03e3, //       mov  x3, #8
		0xd28010e8, //       mov  x8, #135
		0xd4000001, //       svc  #0
		0x910003e0, // wait: mov  x0, sp
		0xaa1f03e1, //       mov  x1, #0
		0xaa1f03e2, //       mov  x2, #0
		0xb27d03e3, //       mov  x3, #8
		0xd2801128, //       mov  x8, #137
		0xd4000001, //       svc  #0
		0xb7ffff40, //       tbnz x0, #63, wait
		0xaa1f03e0, //       mov  x0, #0
		0xd2800ba8, // end:  mov  x8, #93
		0xd4000001, //       svc  #0
	)},
	"arm": {elf.EM_ARM, 0x05000000, encodeWords( // EABI version 5
		0xe3a04000, //       mov  r4, #0
		0xe52d4004, //       push {r4}
		0xe59f4088, //       ldr  r4, [pc, #136]
		0xe52d4004, //       push {r4}
		0xe59f4084, //       ldr  r4, [pc, #132]
		0xe52d4004, //       push {r4}
		0xe1a0000d, //       mov  r0, sp
		0xe3a01000, //       mov  r1, #0
		0xe3a07005, //       mov  r7, #5
		0xef000000, //       svc  #0
		0xe3a01101, //       mov  r1, #0x40000000
		0xe3a07e17, //       mov  r7, #368
		0xe3877007, //       orr  r7, r7, #7
		0xef000000, //       svc  #0
		0xe3500000, //       cmp  r0, #0
		0x1a000013, //       bne  end
		0xe3a04901, //       mov  r4, #0x4000
		0xe3844002, //       orr  r4, r4, #2
		0xe3a05000, //       mov  r5, #0
		0xe52d5004, //       push {r5}
		0xe52d4004, //       push {r4}
		0xe3a00000, //       mov  r0, #0
		0xe1a0100d, //       mov  r1, sp
		0xe3a02000, //       mov  r2, #0
		0xe3a03008, //       mov  r3, #8
		0xe3a070af, //       mov  r7, #175
		0xef000000, //       svc  #0
		0xe1a0000d, // wait: mov  r0, sp
		0xe3a01000, //       mov  r1, #0
		0xe3a02000, //       mov  r2, #0
		0xe3a03008, //       mov  r3, #8
		0xe3a070b1, //       mov  r7, #177
		0xef000000, //       svc  #0
		0xe3500000, //       cmp  r0, #0
		0xbafffff7, //       blt  wait
		0xe3a00000, //       mov  r0, #0
		0xe3a07001, // end:  mov  r7, #1
		0xef000000, //       svc  #0
		0x6b726f77, //       "work"
		0x74656e2f, //       "/net"
	)},
}

// encodeWords encodes 32-bit instructions in little-endian order.
func encodeWords(all ...uint32) []byte {
	code, _ := binary.Append(nil, binary.LittleEndian, all)
	return code
}

// pauseBinary returns the pause program as an ELF binary for a GOARCH, or an error if that
// architecture is unsupported.
func pauseBinary(arch string) ([]byte, error) {
	p, exists := pauseCode[arch]
	if !exists {
		return nil, fmt.Errorf("no pause binary is available for %s, so containers cannot join an allocation's network", arch)
	}
	const base = 0x10000
	ident := [elf.EI_NIDENT]byte{0x7f, 'E', 'L', 'F', elf.EI_CLASS: byte(elf.ELFCLASS64), elf.EI_DATA: byte(elf.ELFDATA2LSB), elf.EI_VERSION: byte(elf.EV_CURRENT)}
	if arch == "arm" {
		ident[elf.EI_CLASS] = byte(elf.ELFCLASS32)
		header := elf.Header32{Ident: ident, Type: uint16(elf.ET_EXEC), Machine: uint16(p.machine), Version: uint32(elf.EV_CURRENT), Flags: p.flags, Phnum: 1}
		part := elf.Prog32{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_R | elf.PF_X), Vaddr: base, Paddr: base, Align: base}
		header.Ehsize, header.Phentsize = uint16(binary.Size(header)), uint16(binary.Size(part))
		header.Phoff = uint32(header.Ehsize)
		start := header.Phoff + uint32(header.Phentsize)
		header.Entry, part.Filesz = base+start, start+uint32(len(p.code))
		part.Memsz = part.Filesz
		return encodeELF(header, part, p.code)
	}
	header := elf.Header64{Ident: ident, Type: uint16(elf.ET_EXEC), Machine: uint16(p.machine), Version: uint32(elf.EV_CURRENT), Flags: p.flags, Phnum: 1}
	part := elf.Prog64{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_R | elf.PF_X), Vaddr: base, Paddr: base, Align: base}
	header.Ehsize, header.Phentsize = uint16(binary.Size(header)), uint16(binary.Size(part))
	header.Phoff = uint64(header.Ehsize)
	start := header.Phoff + uint64(header.Phentsize)
	header.Entry, part.Filesz = base+start, start+uint64(len(p.code))
	part.Memsz = part.Filesz
	return encodeELF(header, part, p.code)
}

// encodeELF concatenates the parts in little-endian encoding.
func encodeELF(parts ...any) (all []byte, err error) {
	for _, part := range parts {
		if all, err = binary.Append(all, binary.LittleEndian, part); err != nil {
			return nil, fmt.Errorf("create the pause binary: %w", err)
		}
	}
	return all, nil
}

// makePauseImage imports the pause image into the engine.
func (d *Driver) makePauseImage(ctx context.Context) error {
	program, err := pauseBinary(runtime.GOARCH)
	if err != nil {
		return err
	}
	var files bytes.Buffer
	archive := tar.NewWriter(&files)
	if err := archive.WriteHeader(&tar.Header{Name: pauseCommand[1:], Mode: 0o755, Size: int64(len(program))}); err != nil {
		return err
	}
	if _, err := archive.Write(program); err != nil {
		return err
	}
	if err := archive.Close(); err != nil {
		return err
	}
	err = d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
		resp, err := d.engine.api().ImageImport(ctx, client.ImageImportSource{Source: bytes.NewReader(files.Bytes()), SourceName: "-"}, pauseImage,
			client.ImageImportOptions{Message: "pause image that joins containers to their allocation's network", Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}})
		if err != nil {
			return err
		}
		defer resp.Close()
		_, err = io.Copy(io.Discard, resp)
		return err
	})
	return wrap(err, "create image %q", pauseImage)
}
