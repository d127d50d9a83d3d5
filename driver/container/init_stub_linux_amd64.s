#include "textflag.h"

// See stubOp for the operations that this loop interprets.
TEXT ·initStub(SB), NOSPLIT|NOFRAME, $0-0
	MOVQ $0x20000010, BX

next:
	MOVQ 0(BX), AX
	MOVQ 8(BX), DI
	MOVQ 16(BX), SI
	MOVQ 24(BX), DX
	MOVQ 32(BX), R10
	MOVQ 40(BX), R8
	MOVQ 48(BX), R9
	CMPQ AX, $-1
	JEQ  compute
	SYSCALL
	JMP  done

compute:
	MOVQ 0(DI), DI
	MOVQ SI, CX
	SHRQ CX, DI
	ANDQ DX, DI
	ORQ  R10, DI
	MOVQ DI, AX

done:
	MOVQ  56(BX), CX
	TESTQ CX, CX
	JEQ   kept
	MOVQ  AX, 0(CX)

kept:
	CMPQ AX, $-4095
	JCC  failed
	CMPQ AX, 64(BX)
	JEQ  equal
	MOVQ 72(BX), BX
	JMP  next

equal:
	MOVQ 80(BX), BX
	JMP  next

failed:
	MOVQ $0x20000000, CX
	MOVQ AX, 0(CX)
	MOVQ BX, 8(CX)
	MOVQ 88(BX), BX
	JMP  next

DATA ·stubCode(SB)/8, $·initStub(SB)
GLOBL ·stubCode(SB), RODATA|NOPTR, $8
