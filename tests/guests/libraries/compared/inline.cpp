// C++ objects that several modules define exist once, and are constructed once.
// build: -std=c++17 -shared -DLINKED -o liblinked.so
// build: -std=c++17 -shared -DPLUGIN=1 -o libone.so
// build: -std=c++17 -shared -DPLUGIN=2 -o libtwo.so
// build: -std=c++17 -rdynamic -L. -llinked -Wl,-rpath,$ORIGIN -o program
#include <dlfcn.h>
#include <iostream>

struct Counter {
    explicit Counter(const char *name) : name(name) { std::cout << "construct " << name << std::endl; }
    ~Counter() { std::cout << "destroy " << name << " at " << count << std::endl; }
    const char *name;
    int count = 10;
};

inline Counter variable("inline variable");

template <class T> struct Holder {
    static Counter member;
};
template <class T> Counter Holder<T>::member("template member");

inline Counter &local()
{
    static Counter counter("local static");
    return counter;
}

inline void count(const char *module)
{
    const int counts[] = {++variable.count, ++Holder<int>::member.count, ++local().count};
    std::cout << module << ": " << counts[0] << " " << counts[1] << " " << counts[2] << std::endl;
}

struct Shape {
    virtual ~Shape();
    virtual int corners() const;
    static Counter shapes;
};
void linked();

#if defined LINKED
Counter Shape::shapes("library variable");
Shape::~Shape() = default;
int Shape::corners() const { return ++shapes.count; }
void linked() { count("linked"); }
#elif defined PLUGIN
inline Counter plugins_only("variable of the plug-ins");
extern "C" int plugin()
{
    count("plug-in");
    return ++plugins_only.count;
}
#else
struct Square : Shape {
    int corners() const override { return 100 + Shape::corners(); }
};

int main()
{
    count("program");
    linked();
    Shape plain, *volatile shape = &plain;
    const int corners[] = {shape->corners(), Square().corners(), Shape::shapes.count};
    std::cout << corners[0] << " " << corners[1] << " " << corners[2] << std::endl;
    std::cout << (dynamic_cast<Square *>(shape) == nullptr) << std::endl;
    for (const char *name : {"./libone.so", "./libtwo.so", "./libone.so"}) {
        void *const library = dlopen(name, RTLD_NOW);
        if (library == nullptr) {
            std::cout << dlerror() << std::endl;
            return 1;
        }
        const int shared = reinterpret_cast<int (*)()>(dlsym(library, "plugin"))();
        std::cout << name << ": " << shared << std::endl;
        dlclose(library);
    }
    return 0;
}
#endif
