C     THE COMMON BLOCKS ARE LARGER HERE THAN IN LEGACY.F.
      SUBROUTINE FILL
      IMPLICIT DOUBLE PRECISION (A-H,O-Z)
      COMMON /SIZES/ N, MORE(1000)
      COMMON /TABLE/ T(500)
      COMMON BLANK(1000)
      DO 10 I = 3, 500
   10 T(I) = -1
      DO 20 I = 2, 1000
        MORE(I) = -1
   20 BLANK(I) = -1
      N = 1000
      END

      BLOCK DATA
      DOUBLE PRECISION T
      COMMON /TABLE/ T(500)
      DATA T(1), T(2) /1.25D0, 2.5D0/
      END

      SUBROUTINE BRANCH(I, *, *)
      RETURN I - 1
      END

      SUBROUTINE START(N)
      CHARACTER*(*) TITLE
      SAVE K
      K = N
      RETURN
      ENTRY STEP
      K = K + 1
      RETURN
      ENTRY REPORT(TITLE)
      WRITE (*,'(A,I3)') TITLE, K
      END

      DOUBLE PRECISION FUNCTION HALF(X)
      DOUBLE PRECISION X, THIRD
      HALF = X/2
      RETURN
      ENTRY THIRD(X)
      THIRD = X/3
      END

      DOUBLE PRECISION FUNCTION APPLY(F, X)
      DOUBLE PRECISION F, X
      APPLY = F(X)
      END

      COMPLEX FUNCTION CDOT(N, X, Y)
      COMPLEX X(*), Y(*)
      CDOT = 0
      DO 10 I = 1, N
   10 CDOT = CDOT + X(I)*Y(I)
      END

      COMPLEX*16 FUNCTION ZDOT(N, X, Y)
      COMPLEX*16 X(*), Y(*)
      ZDOT = SUM(X(:N)*DCONJG(Y(:N)))
      END

      SUBROUTINE CAPPLY(F, X)
      COMPLEX F, X(*)
      WRITE (*,'(2F6.1)') F(1, X, X)
      END

      CHARACTER*(*) FUNCTION UPPER(TEXT)
      CHARACTER*(*) TEXT
      UPPER = TEXT
      DO 10 I = 1, LEN(TEXT)
   10 UPPER(I:I) = CHAR(ICHAR(TEXT(I:I)) - 32)
      END

      SUBROUTINE TAPPLY(F)
      CHARACTER*8 F
      WRITE (*,*) F('xyz')
      END

      SUBROUTINE COPY4(I, J)
      J = I
      END

      SUBROUTINE TWICE(S)
      CALL S(1)
      CALL S(2, 3.0)
      END

      SUBROUTINE SHOW(I)
      WRITE (*,'(I3)') I
      END

C     THIS REPLACES THE EXTENSION OF THE SAME NAME.
      DOUBLE PRECISION FUNCTION RAND(X)
      RAND = X + 1
      END
