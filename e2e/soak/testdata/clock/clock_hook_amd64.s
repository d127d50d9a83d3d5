#include "textflag.h"

#define SYS_getxattr 191

// shiftedClockGettime has the C calling convention: DI is the clock, and SI points to the result.
TEXT ·shiftedClockGettime(SB), NOSPLIT|NOFRAME, $0-0
	MOVQ  ·realClockGettime(SB), AX
	TESTL DI, DI
	JEQ   realtime
	JMP   AX

realtime:
	ADJSP $24 // also aligns the stack
	MOVQ  SI, 8(SP)
	CALL  AX

	LEAQ ·clockFile(SB), DI
	LEAQ ·clockAttribute(SB), SI
	LEAQ 0(SP), DX
	MOVQ $8, R10
	MOVQ $SYS_getxattr, AX
	SYSCALL
	MOVQ ·clockOffset(SB), DX
	CMPQ AX, $8
	JNE  add
	MOVQ 0(SP), DX
	MOVQ DX, ·clockOffset(SB)

add:
	MOVQ  8(SP), SI
	ADDQ  DX, 0(SI)
	XORL  AX, AX
	ADJSP $-24
	RET

TEXT ·shiftedClockAddress(SB), NOSPLIT, $0-8
	LEAQ ·shiftedClockGettime(SB), AX
	MOVQ AX, ret+0(FP)
	RET
