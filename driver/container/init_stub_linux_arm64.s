#include "textflag.h"

// See stubOp for the operations that this loop interprets.
TEXT ·initStub(SB), NOSPLIT|NOFRAME, $0-0
	MOVD $0x20000010, R19

next:
	MOVD 0(R19), R8
	MOVD 8(R19), R0
	MOVD 16(R19), R1
	MOVD 24(R19), R2
	MOVD 32(R19), R3
	MOVD 40(R19), R4
	MOVD 48(R19), R5
	CMN  $1, R8
	BEQ  compute
	SVC
	JMP  done

compute:
	MOVD 0(R0), R0
	LSR R1, R0, R0
	AND R2, R0, R0
	ORR R3, R0, R0

done:
	MOVD 56(R19), R9
	CBZ  R9, kept
	MOVD R0, 0(R9)

kept:
	CMN  $4095, R0
	BHS  failed
	MOVD 64(R19), R9
	CMP  R9, R0
	BEQ  equal
	MOVD 72(R19), R19
	JMP  next

equal:
	MOVD 80(R19), R19
	JMP  next

failed:
	MOVD $0x20000000, R9
	MOVD R0, 0(R9)
	MOVD R19, 8(R9)
	MOVD 88(R19), R19
	JMP  next

DATA ·stubCode(SB)/8, $·initStub(SB)
GLOBL ·stubCode(SB), RODATA|NOPTR, $8
