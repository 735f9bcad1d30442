! Formatted, list-directed, namelist, unformatted, direct and stream I/O.
program files
  use iso_fortran_env
  implicit none
  type :: point
    integer :: id
    real(8) :: at(2)
  end type
  type(point) :: origin = point(1, [0d0, 0d0])
  integer :: unit, status, i, n, values(4) = 0
  integer(8) :: position
  real(8) :: x, block(1000)
  complex :: z
  logical :: flag
  character(20) :: word, access
  character(200) :: line
  character(kind=4, len=2) :: wide
  namelist /settings/ n, x, word, values, origin, flag

  print '(i5,i5.3,b10,o6,z6,l3,a6,a2)', -12, 7, 37, 64, 255, .true., 'abc', 'abc'
  print '(f8.3,e12.4,es12.3,en12.3,d12.4,g12.4,g12.4)', 3.14159, 31415.9, 0.000314159, 31415.9, 1d100, 2.5, 2.5e10
  print '(sp,i4,ss,i4,2p,f8.2,0p,t30,a,tl4,a,3x,f4.1,i2)', 1, 2, 1.5, 'right', 'X', 100.0, 100
  print '(ru,f5.1,rd,f5.1,dc,rn,f5.1/2(i2,:,","))', 1.21, 1.29, 1.25, 1, 2, 3
  line = '3*7, 8 (1.5,-2) "quoted text" T 1d-3'
  read (line, *) values, z, word, flag, x
  print '(4i2,2f5.1,1x,a,l2,es10.2)', values, z, trim(word), flag, x

  open (newunit=unit, file='settings.nml', status='replace')
  write (unit, '(a)') '&settings n=3, x=2.5 word="two words" ! a comment', 'values(2:3)=5,6 origin%at(2)=9 flag=.f. /'
  rewind (unit)
  read (unit, nml=settings)
  rewind (unit)
  write (unit, nml=settings)
  values = 0
  origin%at = 0
  rewind (unit)
  read (unit, nml=settings)
  print '(i0,f5.1,1x,a,4i2,2f5.1,l2)', n, x, trim(word), values, origin%at, flag
  close (unit, status='delete')

  open (10, file='records.bin', form='unformatted', status='new')
  block = [(i, i=1, 1000)]
  write (10) 1, block
  write (10) origin, 'text'
  write (10) 3
  backspace (10)
  backspace (10)
  read (10) origin, word(:4)
  endfile (10)
  rewind (10)
  read (10) n, block(1000:1:-1)
  read (10)
  read (10, iostat=status) n
  print '(a,f7.1,l2)', word(:4), block(1), is_iostat_end(status)
  close (10)
  inquire (file='records.bin', size=position, exist=flag)
  print '(i0,l2)', position, flag
  open (10, file='records.bin', access='stream', status='old')
  read (10) n
  read (10, pos=17) x
  inquire (10, pos=position, access=access)
  print '(i0,f5.1,1x,i0,1x,a)', n, x, position, trim(access)
  close (10, status='delete')

  inquire (iolength=n) x, i
  open (11, file='direct.bin', access='direct', recl=n, convert='big_endian')
  do i = 5, 1, -1
    write (11, rec=i) i/2d0, i
  end do
  read (11, rec=3) x, i
  inquire (11, nextrec=status)
  print '(f4.1,3i3)', x, i, n, status
  close (11, status='delete')

  open (12, status='scratch')
  write (12, '(a)', advance='no') 'one '
  write (12, '(a)') 'line'
  flush (12)
  rewind (12)
  read (12, '(a)', advance='no', size=n, iostat=status) line
  print '(a,i2,l2)', line(:n), n, is_iostat_eor(status)
  close (12)

  open (13, file='log.txt', encoding='utf-8')
  write (13, '(a)') char(228, 4)//char(8364, 4)
  close (13)
  open (13, file='log.txt', position='append', encoding='utf-8')
  write (13, '(a)') 'more'
  rewind (13)
  read (13, '(a)') wide
  read (13, '(a)') word
  print '(2i5,1x,a)', ichar(wide(1:1)), ichar(wide(2:2)), trim(word)
  close (13, status='delete')

  open (14, file='missing.txt', status='old', iostat=status, iomsg=line)
  print '(2l2)', status > 0, len_trim(line) > 0
  word = 'x'
  read (word, '(i3)', err=10) n
  print '(a)', 'not reached'
10 write (output_unit, '(a)') 'done'
end program
