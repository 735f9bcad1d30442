; declare ptr @malloc(i64)
; Flang does not check the result, and address 0 is valid in WebAssembly.
declare noalias nonnull ptr @_FortranFaasmAllocate(i64) nounwind allockind("alloc,uninitialized") "alloc-family"="malloc" memory(inaccessiblemem: readwrite)
define internal ptr @wasm.malloc(i64 %size) alwaysinline {
  %memory = call ptr @_FortranFaasmAllocate(i64 %size)
  ret ptr %memory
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

; declare i32 @__kmpc_reduce(ptr, i32, i32, i64,
declare i32 @__kmpc_reduce(ptr, i32, i32, i32, ptr, ptr, ptr)
define internal i32 @wasm.__kmpc_reduce(ptr %place, i32 %thread, i32 %count, i64 %size, ptr %data, ptr %combine, ptr %lock) alwaysinline {
  %narrow = trunc i64 %size to i32
  %method = call i32 @__kmpc_reduce(ptr %place, i32 %thread, i32 %count, i32 %narrow, ptr %data, ptr %combine, ptr %lock)
  ret i32 %method
}

; declare i32 @__kmpc_reduce_nowait(ptr, i32, i32, i64,
declare i32 @__kmpc_reduce_nowait(ptr, i32, i32, i32, ptr, ptr, ptr)
define internal i32 @wasm.__kmpc_reduce_nowait(ptr %place, i32 %thread, i32 %count, i64 %size, ptr %data, ptr %combine, ptr %lock) alwaysinline {
  %narrow = trunc i64 %size to i32
  %method = call i32 @__kmpc_reduce_nowait(ptr %place, i32 %thread, i32 %count, i32 %narrow, ptr %data, ptr %combine, ptr %lock)
  ret i32 %method
}

; declare void @__kmpc_copyprivate(ptr, i32, i64,
declare void @__kmpc_copyprivate(ptr, i32, i32, ptr, ptr, i32)
define internal void @wasm.__kmpc_copyprivate(ptr %place, i32 %thread, i64 %size, ptr %data, ptr %copy, i32 %ran) alwaysinline {
  %narrow = trunc i64 %size to i32
  call void @__kmpc_copyprivate(ptr %place, i32 %thread, i32 %narrow, ptr %data, ptr %copy, i32 %ran)
  ret void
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
