c     GNU intrinsics keep their types under implicit typing.
      subroutine implicit_types
      implicit real*8 (a-h, o-z)
      if (ACCESS('missing.txt', 'r') .ne. 0) print '(a)', 'This file is
     &missing, and the message about it is longer than a line'
      print '(i2,l2)', access('rows.txt', 'rw'), time8() .gt. 10**9
      call implicit_array
      end

      subroutine implicit_array
      dimension access(2)
      access(1) = 0.5
      print '(f4.1)', access(1)
      end
