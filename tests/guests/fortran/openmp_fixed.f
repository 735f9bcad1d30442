C     Directives that the driver rewrites, in fixed form with implicit types.
      SUBROUTINE FIXED_FORM
      COMMON /GRID/ NSTEPS /PHYS/ NFACT
C$OMP THREADPRIVATE(/GRID/, /PHYS/)
      CHARACTER*8 TEXT(50)
      NSTEPS = 10
      NFACT = 7
      J = -1
      NTOTAL = 0
C$   &  + 1
C$OMP PARALLELDO NUM_THREADS(3), COPYIN(/GRID/, /PHYS/) SCHEDULE(STATIC)
C$OMP+ REDUCTION(-:NTOTAL)
      DO 10 I = 1, 50
        WRITE (TEXT(I), '(4I2)') (J, J = I, I + 3)
   10 NTOTAL = NTOTAL - NSTEPS*NFACT
C$OMP PARALLEL SECTIONS DEFAULT(NONE) PRIVATE(K) LASTPRIVATE(LAST)
C$OMP& SHARED(NTOTAL)
      K = 0
   20 K = K + 1
      IF (K .LT. 5) GO TO 20
      NTOTAL = NTOTAL + K
C$OMP SECTION
      DO 30 M = 1, 4
   30 LAST = M
C$OMP END PARALLEL SECTIONS
      WRITE (*, 40) NTOTAL, LAST, J, TEXT(20)
   40 FORMAT (5Hfixed, 3I6, 1X, A, ' and a string that is continued in t
     &he next line')
      END
