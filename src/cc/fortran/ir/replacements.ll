; declare ptr @malloc(i64)
; Flang does not check the result, and address 0 is valid in WebAssembly.
declare noalias nonnull ptr @_FortranFaasmAllocate(i64) nounwind allockind("alloc,uninitialized") "alloc-family"="malloc" memory(inaccessiblemem: readwrite)
define internal ptr @wasm.malloc(i64 %size) alwaysinline {
  %memory = call ptr @_FortranFaasmAllocate(i64 %size)
  ret ptr %memory
}

; declare i64 @size.multiply(i64, i64)
; Saturates at 2**62. A check with integers would need a call for the 128-bit product.
define internal i64 @wasm.size.multiply(i64 %size, i64 %extent) alwaysinline {
  %a = sitofp i64 %size to double
  %b = sitofp i64 %extent to double
  %estimate = fmul double %a, %b
  %fits = fcmp olt double %estimate, 0x43D0000000000000
  %product = mul i64 %size, %extent
  %result = select i1 %fits, i64 %product, i64 4611686018427387904
  ret i64 %result
}

; declare void @size.check_stack(i64, i64)
declare void @_FortranFaasmStackOverflow() nounwind noreturn cold
define internal void @wasm.size.check_stack(i64 %count, i64 %limit) alwaysinline {
  %fits = icmp sle i64 %count, %limit
  br i1 %fits, label %done, label %fail
fail:
  call void @_FortranFaasmStackOverflow()
  unreachable
done:
  ret void
}

; declare i32 @llvm.get.rounding()
; Rounding is always to the nearest number.
define internal i32 @wasm.llvm.get.rounding() alwaysinline {
  ret i32 1
}

; declare void @llvm.set.rounding(i32)
declare void @_FortranFaasmSetRounding(i32) nounwind
define internal void @wasm.llvm.set.rounding(i32 %mode) alwaysinline {
  call void @_FortranFaasmSetRounding(i32 %mode)
  ret void
}

; declare i32 @llvm.lround.i32.f32(float)
; NINT and ANINT add the largest number below one half and truncate, which is exact and needs no call.
define internal i32 @wasm.llvm.lround.i32.f32(float %x) alwaysinline {
  %half = call float @llvm.copysign.f32(float 0x3FDFFFFFE0000000, float %x)
  %sum = fadd float %x, %half
  %result = call i32 @llvm.fptosi.sat.i32.f32(float %sum)
  ret i32 %result
}

; declare i64 @llvm.lround.i64.f32(float)
define internal i64 @wasm.llvm.lround.i64.f32(float %x) alwaysinline {
  %half = call float @llvm.copysign.f32(float 0x3FDFFFFFE0000000, float %x)
  %sum = fadd float %x, %half
  %result = call i64 @llvm.fptosi.sat.i64.f32(float %sum)
  ret i64 %result
}

; declare float @llvm.round.f32(float)
define internal float @wasm.llvm.round.f32(float %x) alwaysinline {
  %half = call float @llvm.copysign.f32(float 0x3FDFFFFFE0000000, float %x)
  %sum = fadd float %x, %half
  %result = call float @llvm.trunc.f32(float %sum)
  ret float %result
}

; declare i32 @llvm.lround.i32.f64(double)
define internal i32 @wasm.llvm.lround.i32.f64(double %x) alwaysinline {
  %half = call double @llvm.copysign.f64(double 0x3FDFFFFFFFFFFFFF, double %x)
  %sum = fadd double %x, %half
  %result = call i32 @llvm.fptosi.sat.i32.f64(double %sum)
  ret i32 %result
}

; declare i64 @llvm.lround.i64.f64(double)
define internal i64 @wasm.llvm.lround.i64.f64(double %x) alwaysinline {
  %half = call double @llvm.copysign.f64(double 0x3FDFFFFFFFFFFFFF, double %x)
  %sum = fadd double %x, %half
  %result = call i64 @llvm.fptosi.sat.i64.f64(double %sum)
  ret i64 %result
}

; declare double @llvm.round.f64(double)
define internal double @wasm.llvm.round.f64(double %x) alwaysinline {
  %half = call double @llvm.copysign.f64(double 0x3FDFFFFFFFFFFFFF, double %x)
  %sum = fadd double %x, %half
  %result = call double @llvm.trunc.f64(double %sum)
  ret double %result
}

; declare float @_hypotf(float, float)
; This is the name on Windows. In double precision, the squares cannot overflow.
define internal float @wasm._hypotf(float %x, float %y) alwaysinline {
  %a = fpext float %x to double
  %b = fpext float %y to double
  %aa = fmul double %a, %a
  %bb = fmul double %b, %b
  %sum = fadd double %aa, %bb
  %root = call double @llvm.sqrt.f64(double %sum)
  %result = fptrunc double %root to float
  ret float %result
}
